"""HTTP and AWS faults against servers on loopback."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from support.aws.account import Account, stand_in
from support.core.experiments import shop_settings
from support.core.scripted_ledger import ScriptedLedger

from watchtower.chaos.faults import Fault, FaultError, direct_fault
from watchtower.chaos.runner import Runner, RunRefusedError
from watchtower.clock import SystemClock
from watchtower.core.schema.chaos import AwsAction, Experiment, HttpCall
from watchtower.core.secret import Secret

pytestmark = pytest.mark.timeout(300)


@contextlib.asynccontextmanager
async def fault_for(action, **fields) -> AsyncIterator[Fault]:
    """A fault that is closed afterwards."""
    fault = direct_fault(Experiment(name="x", action=action, **fields), "1")
    try:
        yield fault
    finally:
        await fault.close()


@pytest.fixture(scope="module")
def account() -> Iterator[Account]:
    """The stand-in, which boto3 reaches in place of AWS."""
    with stand_in() as found, pytest.MonkeyPatch.context() as patch:
        for name, value in found.environ.items():
            patch.setenv(name, value)
        yield found


def test_http_calls_succeed_only_with_2xx() -> None:
    """A redirect is a failure, and neither the URL nor the answer is quoted."""
    seen, statuses = [], [204, 302, 200, 503, 200]

    async def answer(request: web.BaseRequest) -> web.Response:
        seen.append((request.path, request.headers["Key"], request.content_type, await request.text()))
        return web.Response(status=statuses.pop(0), headers={"Location": "/login"})

    async def scenario() -> None:
        async with RawTestServer(answer) as server:
            more = {"method": "PUT", "headers": (("Key", Secret("k")),), "body": Secret("{}")}
            off, on, check = (
                HttpCall(url=Secret(str(server.make_url(p))), **more) for p in ("/0", "/1", "/2")
            )
            async with fault_for(off, restore=on, check=check) as fault:
                await fault.arm(60)
                await fault.restore()
                assert not seen
                await fault.inject()
                with pytest.raises(FaultError, match=r"HTTP 302$"):
                    await fault.restore()
                assert not await fault.is_gone()
                await fault.restore()
                assert [await fault.is_gone(), await fault.is_gone()] == [False, True]

    asyncio.run(scenario())
    assert seen == [(f"/{n}", "k", "application/json", "{}") for n in "01122"]


def test_the_runner_records_no_inversion_that_was_there_before(account: Account, tmp_path) -> None:
    """Otherwise a peer could clear it. The runner's own inversion is undone."""
    check = account.check(FullyQualifiedDomainName="blog.example", Port=80)
    keys = {"action": f"route53 invert {check}", "restore": None, "expect": "no alerts", "for": "1s"}
    settings, ledger = shop_settings(tmp_path, **keys), ScriptedLedger()

    def run():
        return asyncio.run(Runner(ledger, SystemClock()).run(settings.chaos["trial"], settings, by="me"))

    assert [(one.outcome, one.restored) for one in (run(), run())] == [("held", "yes")] * 2
    account.client().update_health_check(HealthCheckId=check, Inverted=True)
    with pytest.raises(RunRefusedError, match="already inverted"):
        run()
    assert len(ledger.runs) == 2


def test_another_peer_undoes_an_inversion(account: Account) -> None:
    """A check that was already inverted is left alone, and a missing permission leaves nothing to restore."""
    action = AwsAction(kind="route53", id=account.check(FullyQualifiedDomainName="shop.example", Port=80))

    def is_inverted() -> bool:
        return account.client().get_health_check(HealthCheckId=action.id)["HealthCheck"]["HealthCheckConfig"][
            "Inverted"
        ]

    async def scenario() -> None:
        async with fault_for(action) as first, fault_for(action) as second, fault_for(action) as peer:
            await first.arm(60)
            await first.inject()
            with pytest.raises(FaultError, match="already inverted"):
                await second.arm(60)
            await second.restore()
            assert is_inverted()
            await peer.restore()
            assert await peer.is_gone()
            assert not is_inverted()
            account.control("deny", actions=["route53:UpdateHealthCheck"])
            with pytest.raises(FaultError, match=r"route53:UpdateHealthCheck is missing$"):
                await first.inject()
            await first.restore()

    try:
        asyncio.run(scenario())
    finally:
        account.control("deny", actions=[])


def test_only_an_instance_with_a_standby_is_rebooted(account: Account) -> None:
    for name in ("single", "multi"):
        account.client("rds").create_db_instance(
            DBInstanceIdentifier=name,
            DBInstanceClass="db.t3.micro",
            Engine="postgres",
            MultiAZ=name == "multi",
        )

    async def fail_over(name: str) -> bool:
        async with fault_for(AwsAction(kind="rds", id=name, region="us-east-1")) as fault:
            await fault.arm(60)
            await fault.inject()
            await fault.restore()
            return await fault.is_gone()

    with pytest.raises(FaultError, match="not Multi-AZ"):
        asyncio.run(fail_over("single"))
    assert asyncio.run(fail_over("multi"))
    assert sum(account.calls()["rds:RebootDBInstance"].values()) == 1


def test_an_elasticache_failover_ends_with_its_event(account: Account, monkeypatch) -> None:
    """An older event does not count. moto has no TestFailover, so the responses follow the API reference."""
    minutes, status, asked = [1], ["available"], []
    message = "Failover from primary node c-001 to replica node c-002 completed"

    async def answer(request: web.BaseRequest) -> web.Response:
        form = await request.post()
        name = form["Action"]
        if name == "TestFailover":
            asked.append((form["ReplicationGroupId"], form["NodeGroupId"]))
        events = "".join(
            f"<Event><Message>{message}</Message><Date>2026-01-01T00:0{n}:00Z</Date></Event>" for n in minutes
        )
        return web.Response(
            text=f"<{name}Response><{name}Result><Events>{events}</Events>"
            f"<ReplicationGroups><ReplicationGroup><Status>{status[-1]}</Status>"
            "<AutomaticFailover>enabled</AutomaticFailover>"
            "<NodeGroups><NodeGroup><NodeGroupId>0001</NodeGroupId></NodeGroup></NodeGroups>"
            f"</ReplicationGroup></ReplicationGroups></{name}Result></{name}Response>"
        )

    async def scenario() -> None:
        action = AwsAction(kind="elasticache", id="c", region="us-east-1")
        async with RawTestServer(answer) as server, fault_for(action) as fault:
            monkeypatch.setenv("AWS_ENDPOINT_URL", str(server.make_url("")))
            await fault.arm(60)
            await fault.inject()
            assert not await fault.is_gone()
            minutes.append(2)
            status.append("modifying")
            assert not await fault.is_gone()
            status.append("available")
            assert await fault.is_gone()

    asyncio.run(scenario())
    assert asked == [("c", "0001")]
