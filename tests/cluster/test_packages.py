"""The manual's example package on three peers with workers, while it comes and goes on one of them."""

from __future__ import annotations

import os
import shutil
import signal
import urllib.parse
import urllib.request
from pathlib import Path

from support.cli.commands import in_process, watchtower
from support.cluster.processes import ADMIN_TOKEN, Cluster, running, wait_for
from support.probes.packages import install_example
from support.sinks.http import HttpSink


def test_a_package_on_three_peers(tmp_path: Path) -> None:
    mail, built = tmp_path / "mail", tmp_path / "built"
    mail.mkdir()
    install_example(built)
    sites = {peer: tmp_path / f"site-{peer}" for peer in "abc"}
    for peer in "ab":
        shutil.copytree(built, sites[peer])
    sites["c"].mkdir()

    with HttpSink() as sink:
        peers = Cluster(
            tmp_path,
            services=f"port: {{url: 'tcp://127.0.0.1:{sink.port}', interval: 1s}}",
            notify=f"ops: json://127.0.0.1:{sink.port}/ops",
        )
        peers.environ = {peer: {"PYTHONPATH": str(site)} for peer, site in sites.items()}
        url = f"http://127.0.0.1:{peers.http['a']}"

        def typed(line: str) -> str:
            done = in_process(*line.split(), "--url", url, "--token", ADMIN_TOKEN, cwd=tmp_path)
            return done.stdout + done.stderr

        def page(query: str, **form: str) -> str:
            data = urllib.parse.urlencode(form).encode() or None
            headers = {"Authorization": f"Bearer {ADMIN_TOKEN}"}
            request = urllib.request.Request(f"{url}/config/service{query}", data, headers)  # noqa: S310 - it begins with http
            with urllib.request.urlopen(request, timeout=90) as answer:  # noqa: S310 - it begins with http
                return answer.read().decode()

        def result(peer: str, service: str = "mail") -> str:
            return str((peers.get(peer, f"/api/v1/services/{service}") or {}).get("result"))

        with running(peers):
            assert 'value="spool"' in page("")
            assert "which files to count" in page("", kind="http", pick="spool").lower()
            add = f"service add mail --set spool={mail} --set expect=files<1 --interval 1s"
            assert "c cannot run it: services.mail: no kind `spool` is built in or installed" in typed(add)

            shutil.copytree(built, sites["c"], dirs_exist_ok=True)
            assert page("", kind="spool", name="tried", spool=str(mail), act="try").count("0 files") == 3
            assert "in force on a, b, c" in typed(add)
            peers.wait_verdict("mail", "up")
            wait_for(lambda: all("0 files" in result(peer) for peer in "abc"), 20, "a result of each peer")
            assert f'value="{mail}"' in page("?name=mail")

            pulled = Path(shutil.copy(peers.file("a"), tmp_path / "pulled.yaml"))
            own = {"WT_HTTP": url[7:], "WT_DISK": str(tmp_path / "none"), "PYTHONPATH": str(built)}
            done = watchtower(
                "config", "pull", "--config", str(pulled), "--url", url, "--token", ADMIN_TOKEN, **own
            )
            assert str(mail) in pulled.read_text(), done

            shutil.rmtree(sites["c"])
            workers = Path(f"/proc/{peers.processes['c'].pid}/task/{peers.processes['c'].pid}/children")
            os.kill(int(workers.read_text().split()[0]), signal.SIGKILL)
            wait_for(lambda: "no installed package has the kind" in result("c"), 20, "an unknown result")
            before = result("c", "port")
            wait_for(lambda: result("c", "port") != before, 20, "the other service is still probed")

            peers.stop("c")
            peers.start("c")
            wait_for(
                lambda: "cannot run revision 2: services.mail: no kind" in peers.log("c"), 30, "c's error"
            )
            peers.wait_ready("c")
            assert not [one for one in sink.received if "mail" in str(one.json.get("service"))]
            (mail / "one.eml").touch()
            wait_for(lambda: any("files is 1" in str(one.json) for one in sink.received), 30, "the alert")
