"""`watchtower import route53`: real boto3 against the stand-in, with a file and with a running peer."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from ruamel.yaml import YAML
from support.aws.account import Account, stand_in
from support.cli.commands import Done, in_process
from support.cluster.processes import ADMIN_TOKEN, Cluster

pytestmark = pytest.mark.timeout(300)

ONE, TWO = "127.0.0.21", "127.0.0.22"
PRIVATE = {"HostedZoneConfig": {"PrivateZone": True}, "VPC": {"VPCRegion": "us-east-1", "VPCId": "vpc-1"}}
MONITORING = {
    "web": "url: 'https://ann:secret@WEB.Shop.test.:8443/a?token=b'",
    "xn--bcher-kva": "url: 'https://bücher.shop.test'",
    "site node": "url: 'https://site.shop.test', address: 'node.shop.test:8443'",
    "sni": "url: 'tls://127.0.0.1', server_name: sni.shop.test",
    "pg1 pg2": "url: 'postgres://ann:secret@pg1.shop.test:5432,pg2.shop.test/shop?sslmode=require'",
    "s1 s2": "url: 'redis://s1.shop.test', master: main, sentinels: [s2.shop.test]",
    "pair east west": "route53: pair.shop.test, primary: east.shop.test, secondary: [west.shop.test]",
    "asked": "dns: asked.shop.test",
    "queried": "url: 'dns://127.0.0.1/queried.shop.test'",
    "icmp": "url: 'icmp://icmp.shop.test'",
    **{
        kind: f"url: '{kind}://{kind}.shop.test:99'"
        for kind in ("tcp", "tls", "smtp", "imaps", "ssh", "grpc", "wss", "mysql", "amqp")
    },
}
NOT_MONITORING = {
    "zone": "dns_zone: zone.shop.test",
    "text": "dns: text.shop.test, type: TXT",
    "mx": "url: 'dns://127.0.0.1/mx.shop.test?type=MX'",
    "path": "url: 'https://127.0.0.1/path.shop.test'",
    "longer": "url: 'https://no.longer.shop.test'",
}


@pytest.fixture(scope="module")
def running() -> Iterator[Account]:
    with stand_in() as account:
        yield account


@pytest.fixture
def aws(running: Account) -> Account:
    running.control("reset")
    running.control("throttle", limits=dict.fromkeys(("*", "ChangeResourceRecordSets"), (999, 999)))
    return running


def imported(aws: Account, line: str, cwd: Path | None = None, code: int = 0, **environ: str) -> Done:
    done = in_process("import", "route53", *line.split(), cwd=cwd, **aws.environ, **environ)
    assert done.returncode == code, done.stderr
    return done


def services(done: Done) -> dict[str, dict[str, str]]:
    return YAML(typ="safe").load(done.stdout)["services"]


def add_hosts(aws: Account, zone: str, names: list[str]) -> None:
    record = {"Type": "A", "TTL": 60, "ResourceRecords": [{"Value": ONE}]}
    changes = [
        {"Action": "CREATE", "ResourceRecordSet": record | {"Name": f"{name}.shop.test."}} for name in names
    ]
    aws.client().change_resource_record_sets(HostedZoneId=zone, ChangeBatch={"Changes": changes})


def varied_zone(aws: Account) -> None:
    zone = aws.zone("shop.test")
    add_hosts(aws, zone, ["Upper", "mail", "ldap", "eu", "us", r"\052.apps", r"a\012b\033", "ns.lab"])
    add_hosts(aws, zone, ["xn--bcher-kva", "x" * 62 + "1", "x" * 62 + "2"])
    for name, kind, value in (
        ("", "MX", "10 Mail.shop.test."),
        ("upper.", "AAAA", "::1"),
        ("www.", "CNAME", "shop.test."),
        ("_ldap._tcp.", "SRV", "0 0 389 ldap.shop.test."),
        ("_3f2a.", "CNAME", "_9c.acm-validations.aws."),
        ("k1._domainkey.", "CNAME", "keys.mailer.test."),
        ("q7.", "CNAME", "gv-1.dv.googlehosted.com."),
        ("lab.", "NS", "ns.lab.shop.test."),
        ("db.", "CNAME", "main.c1.eu-west-1.rds.amazonaws.com."),
    ):
        aws.record(zone, f"{name}shop.test", value, Type=kind)
    alias = {"HostedZoneId": zone, "EvaluateTargetHealth": False}
    aws.record(zone, "shop.test", AliasTarget=alias | {"HostedZoneId": "Z2", "DNSName": "d1.cloudfront.net."})
    for side, role, address in (("eu", "PRIMARY", ONE), ("us", "SECONDARY", TWO)):
        aws.record(
            zone, "api.shop.test", Failover=role, AliasTarget=alias | {"DNSName": f"{side}.shop.test."}
        )
        aws.record(zone, "split.shop.test", address, SetIdentifier=side, Weight=1)
    aws.record(zone, "lone.shop.test", ONE, SetIdentifier="only", Weight=1)


def test_each_name_becomes_a_service_or_is_explained(aws: Account) -> None:
    varied_zone(aws)
    done = imported(aws, "Shop.Test.")
    websites = ("", "lone.", "upper.", "www.", "xn--bcher-kva.", "x" * 62 + "1.", "x" * 62 + "2.")
    assert sorted(pair for one in services(done).values() for pair in one.items()) == sorted(
        [
            ("route53", "api.shop.test"),
            ("route53", "split.shop.test"),
            ("url", "smtp://mail.shop.test"),
            ("url", "tcp://ldap.shop.test:389"),
            *(("url", f"https://{name}shop.test") for name in websites),
        ]
    )
    for text in (
        '"*.apps.shop.test": a wildcard',
        '"a b .shop.test": not a valid host name',
        '"ns.lab.shop.test": lab.shop.test is delegated',
        '"db.shop.test": a database',
        "records: _3f2a.shop.test, k1._domainkey.shop.test, q7.shop.test.",
        "CNAME record: _ldap._tcp.shop.test.",
        "service: eu.shop.test, us.shop.test.",
    ):
        assert text in done.stderr
    assert json.loads(imported(aws, "shop.test --json").stdout)["services"] == services(done)


def test_the_output_fits_into_the_file_and_then_nothing_is_missing(aws: Account, tmp_path: Path) -> None:
    varied_zone(aws)
    text = """
components: {mail.shop.test: {kind: nat_gateway}}
services:
  shop.test: {url: 'https://${APP}.apps.shop.test', formerly: www.shop.test}
  api.shop.test: {url: 'https://split.shop.test', enabled: false}
"""
    (file := tmp_path / "watchtower.yaml").write_text(text)
    first = imported(aws, "shop.test --missing", tmp_path, APP="one")
    assert "10 services; already monitored: 1 name;" in first.stderr
    assert "would probe every side: split.shop.test." in first.stderr
    assert "wildcard" not in first.stderr
    (tmp_path / "found.yaml").write_text(first.stdout)
    for added in (first.stdout.partition("\nservices:\n")[2], "include: found.yaml\n"):
        file.write_text(text + added)
        checked = in_process("check", cwd=tmp_path, APP="one", **aws.environ)
        assert checked.returncode == 0, checked.stdout + checked.stderr
        assert services(imported(aws, "shop.test --missing", tmp_path, APP="one")) == {}


def test_a_peer_and_a_file_agree_on_every_kind(aws: Account, tmp_path: Path) -> None:
    """The services are paused, or name their address, so that the peer stays on loopback."""
    entries = MONITORING | NOT_MONITORING
    add_hosts(aws, aws.zone("shop.test"), [*" ".join(entries).split(), "variable"])
    peers = Cluster(
        tmp_path, services="old: {heartbeat: 1d}", notify="chat: json://127.0.0.1:1", names=("a",)
    )
    peers.environ = {"a": aws.environ | {"SITE": "https://variable.shop.test"}}
    lines = [f"s{number}: {{{entry}, enabled: false}}" for number, entry in enumerate(entries.values())]
    lines.append(f"variable: {{url: '${{SITE}}', address: '127.0.0.1:{peers.http['a']}'}}")
    (laptop := tmp_path / "laptop").mkdir()
    (laptop / "watchtower.yaml").write_text(text := peers.file("a").read_text())
    (laptop / "new.yaml").write_text(text.replace("old: {heartbeat: 1d}", "\n  ".join(lines)))
    own = {"WT_HTTP": "127.0.0.1:1", "WT_DISK": "none"}
    expected = {f"{name}.shop.test" for name in NOT_MONITORING}
    site = {"SITE": peers.environ["a"]["SITE"]}
    read = imported(aws, "shop.test --missing --config new.yaml", laptop, **own, **site)
    assert services(read).keys() == expected
    try:
        peers.start()
        peers.wait_ready(timeout_s=90)
        peers.wait_command_version(60)
        applied = in_process("apply", "new.yaml", "--yes", cwd=laptop, **own, **site)
        assert applied.returncode == 0, applied.stdout + applied.stderr
        url = f"--url 127.0.0.1:{peers.http['a']}"
        for where in ("", f"{url} --token {ADMIN_TOKEN}"):
            asked = imported(aws, f"shop.test --missing {where}", laptop, **own)
            assert asked.stdout == read.stdout
            assert "using revision 1" in asked.stderr
        assert "--token" in imported(aws, f"shop.test --missing {url}", laptop, 1).stderr
    finally:
        peers.kill()
    alone = imported(aws, "shop.test --missing", laptop, **own)
    assert "reads only the file" in alone.stderr
    assert "web.shop.test" in services(alone)


def test_a_pair_is_found_across_two_pages(aws: Account) -> None:
    add_hosts(aws, zone := aws.zone("shop.test"), [f"h{number:03}" for number in range(297)])
    aws.record(zone, "pair.shop.test", ONE, Failover="PRIMARY")
    aws.record(zone, "pair.shop.test", TWO, Failover="SECONDARY")
    found = services(imported(aws, "shop.test"))
    assert sum(aws.calls()["route53:ListResourceRecordSets"].values()) == 2
    assert (len(found), found["pair.shop.test"]) == (298, {"route53": "pair.shop.test"})


def test_a_pair_that_is_no_website_is_not_probed_as_one(aws: Account) -> None:
    zone = aws.zone("shop.test")
    aws.record(zone, "shop.test", "10 mail.shop.test.", Type="MX")
    aws.record(zone, "_ldap._tcp.shop.test", "0 0 389 ldap.shop.test.", Type="SRV")
    for side, role, address in (("eu", "PRIMARY", ONE), ("us", "SECONDARY", TWO)):
        aws.record(zone, f"{side}.shop.test", f"main.c1.{side}-west-1.rds.amazonaws.com.", Type="CNAME")
        aws.record(zone, "db.shop.test", f"{side}.shop.test.", Type="CNAME", Failover=role)
        for name in ("mail", "ldap"):
            aws.record(zone, f"{name}.shop.test", address, Failover=role)
    done = imported(aws, "shop.test")
    assert services(done) == {
        "mail.shop.test": {"route53": "mail.shop.test", "check": "tcp://mail.shop.test:25"},
        "ldap.shop.test": {"route53": "ldap.shop.test", "check": "tcp://ldap.shop.test:389"},
    }
    assert done.stderr.count("a database or broker") == 3


def test_zones_of_one_name_are_told_apart(aws: Account) -> None:
    add_hosts(aws, private := aws.zone("shop.test", **PRIVATE), ["wiki", "www"])
    add_hosts(aws, public := aws.zone("shop.test"), ["www"])
    done = imported(aws, "shop.test")
    assert list(services(done)) == ["www.shop.test"]
    assert f"{private} (shop.test, private)" in done.stderr
    both = imported(aws, f"/hostedzone/{private} shop.test {public}")
    assert list(services(both)) == ["www.shop.test", "wiki.shop.test"]
    assert aws.zone("shop.test") in imported(aws, "shop.test", code=1).stderr
    aws.record(aws.zone("xn--bcher-kva.test"), "xn--bcher-kva.test", ONE)
    assert list(services(imported(aws, "Bücher.test"))) == ["xn--bcher-kva.test"]


def test_an_unmonitored_name_can_be_an_exit_code(aws: Account, tmp_path: Path) -> None:
    add_hosts(aws, aws.zone("shop.test"), ["web", "*.apps"])
    for hosts, code in (("one.apps", 3), ("web", 3), ("web one.apps", 0)):
        entries = {host: f"https://{host}.shop.test" for host in hosts.split()}
        (tmp_path / "watchtower.yaml").write_text(json.dumps({"services": entries}))
        done = imported(aws, "shop.test --fail-on-missing", tmp_path, code)
        assert done.stdout == imported(aws, "shop.test --missing", tmp_path).stdout


def test_a_failure_is_not_an_empty_list(aws: Account, tmp_path: Path) -> None:
    aws.zone("shop.test")
    aws.control("deny", actions=["route53:ListResourceRecordSets"])
    for line, code, text in (
        ("shop.test", 1, "route53:ListResourceRecordSets is missing"),
        ("hop.test", 1, "did you mean `shop.test`"),
        ("shop.test --missing", 1, "watchtower.yaml"),
        ("shop.test --config other.yaml", 2, "only with route53 --missing"),
    ):
        done = imported(aws, line, tmp_path, code)
        assert (done.stdout, text in done.stderr) == ("", True), done.stderr
    assert "only with route53" in in_process("import", "gatus", ".", "--missing", cwd=tmp_path).stderr
    assert in_process("import", "gatus", "absent.yaml", cwd=tmp_path).returncode == 2
