"""deploy/terraform/route53-failover, by the commands of its how-to, against the stand-in for AWS."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import dns.message
import dns.query
import pytest
from support.aws.account import Account, stand_in
from support.cluster.processes import Cluster, Target, running, wait_for
from support.repo.source import ROOT
from support.sinks.http import HttpSink
from support.terraform import terraform_environ

from watchtower.cli.demo.services import WebService

pytestmark = pytest.mark.timeout(1200)

HOW_TO = (ROOT / "docs/operations/route53-failover.md").read_text()
PREPARE, APPLY, PROBE, DRILL, END_DRILL, _ = re.findall(r"```sh\n(.*?)```", HOW_TO, re.DOTALL)
(PEERS,) = re.findall(r"```hcl\n(.*?)```", HOW_TO, re.DOTALL)
PRIMARY, SECONDARY = "127.0.0.21", "127.0.0.22"


class Shell:
    """A terminal in a copy of the Terraform folder, after the first step of the how-to."""

    def __init__(self, root: Path, aws: Account, environ: dict[str, str]) -> None:
        self.aws = aws
        self._environ = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "HOME": str(root),
            "AWS_REGION": "us-east-1",
            "WATCHTOWER_DNS_ROOTS": aws.nameservers[0],
            **aws.environ,
            **environ,
        }
        self._folder = root / "deploy/terraform/route53-failover"
        self._folder.mkdir(parents=True)
        source = ROOT / self._folder.relative_to(root)
        for file in (*source.glob("*.tf"), source / "example.tfvars"):
            shutil.copy(file, self._folder)
        self.variables = self._folder / "terraform.tfvars"
        self.run(f"cd\n{PREPARE}")

    def run(self, script: str, code: int = 0) -> str:
        """The output of commands that must end with `code`."""
        done = subprocess.run(
            ["/bin/sh", "-ec", script],
            cwd=self._folder,
            env=self._environ,
            capture_output=True,
            text=True,
            check=False,
        )
        sys.stdout.write(f"{script}\n{done.stdout}")
        assert done.returncode == code, done.stderr
        return done.stdout

    def add(self, text: str) -> None:
        """Append to terraform.tfvars."""
        self.variables.write_text(f"{self.variables.read_text()}\n{text}\n")

    def answer(self) -> str:
        """The address that the nameserver gives out."""
        query = dns.message.make_query("www.example.com", "A")
        return dns.query.udp(query, "127.0.0.11", 30, self.aws.dns_port).answer[0][0].address


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    """With a zone, and a web server for each load balancer of the example."""
    environ = terraform_environ()
    with (
        stand_in() as aws,
        closing(WebService((PRIMARY, 0))) as primary,
        closing(WebService((SECONDARY, primary.port))),
    ):
        made = Shell(tmp_path, aws, environ)
        text = made.variables.read_text().replace("Z0123456789EXAMPLE", aws.zone("example.com"))
        made.variables.write_text(text.replace('"HTTPS", port = 443', f'"HTTP", port = {primary.port}'))
        for name, address in zip(re.findall(r'dns_name = "(.+?)"', text), (PRIMARY, SECONDARY), strict=True):
            aws.control("host", name=name, healthy=True, addresses=[address])
        yield made


def test_the_plan_audits_clean(shell: Shell) -> None:
    """The files are formatted, and the example can be planned."""
    shell.run("terraform fmt -check -diff")
    assert re.search(r"www\.example\.com +ok", shell.run(APPLY.partition("terraform apply")[0]))


@pytest.mark.full
def test_the_drill_fails_over_and_back(shell: Shell) -> None:
    """The first how-to. Both audits are clean, and the probe sees each move."""
    shell.run("terraform validate")
    assert len(re.findall(r"www\.example\.com +ok", shell.run(APPLY))) == 2
    assert "ROUTE53 OK" in shell.run(PROBE)
    assert "failed over" in shell.run(DRILL, code=1)
    assert shell.answer() == SECONDARY
    assert "ROUTE53 OK" in shell.run(END_DRILL)
    assert shell.answer() == PRIMARY


@pytest.mark.full
def test_the_peers_start_the_failover(shell: Shell, tmp_path: Path) -> None:
    """The second how-to. The stand-in does not probe, so the test asks the peers as their checks specify."""
    shell.add(PEERS)
    shell.run("terraform apply")
    configs = {
        one["Id"]: one["HealthCheckConfig"] for one in shell.aws.client().list_health_checks()["HealthChecks"]
    }
    checks = json.loads(shell.run("terraform output -json peer_health_checks"))

    def checked_answer() -> str:
        for peer, check in checks.items():
            body, path = "", configs[check]["ResourcePath"]
            with (
                suppress(OSError),
                urllib.request.urlopen(f"http://127.0.0.1:{cluster.http[peer]}{path}", timeout=5) as reply,
            ):
                body = reply.read().decode()
            shell.aws.control(
                "health", id=check, healthy=16 * (configs[check]["SearchString"] in body), of=16
            )
        return shell.answer()

    with HttpSink() as sink, closing(Target()) as target:
        services = f"www-primary: {{url: {target.url}, interval: 2s, timeout: 1s}}"
        cluster = Cluster(tmp_path, services=services, notify=f"hook: json://127.0.0.1:{sink.port}/")
        for file in map(cluster.file, cluster.names):
            file.write_text(file.read_text().replace("\nhttp:\n", "\nhttp:\n  route53: [www-primary]\n"))
        assert checked_answer() == PRIMARY
        shell.add("use_peers = true")
        assert len(re.findall(r"www\.example\.com +ok", shell.run(APPLY))) == 2
        with running(cluster):
            assert checked_answer() == PRIMARY
            target.status = 503
            wait_for(lambda: checked_answer() == SECONDARY, 60, "the failover")
            assert "failed over" in shell.run(PROBE, code=1)
            cluster.kill(cluster.alerter())
            assert checked_answer() == SECONDARY
            target.status = 200
            wait_for(lambda: checked_answer() == PRIMARY, 60, "the failback")
    assert checked_answer() == PRIMARY, "dead peers move nothing"
    shell.aws.control("health", id=checks["a"])
    assert shell.answer() == PRIMARY, "one peer moves nothing"
    for check, config in configs.items():
        if config.get("FullyQualifiedDomainName", "").startswith("shop-1"):
            shell.aws.control("health", id=check, healthy=0)
    assert checked_answer() == SECONDARY, "Route 53's own checks work without the peers"
