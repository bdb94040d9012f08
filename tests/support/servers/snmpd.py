"""Net-SNMP's agent, with fixed values."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from support.children import started
from support.cluster.processes import wait_for
from support.ports import free_port

COMMUNITY = "-hunter2"
"""It looks like an option."""
USER = "monitor"
UPS = "1.3.6.1.2.1.33.1.2"


@contextlib.contextmanager
def snmpd(folder: Path, values: dict[str, str]) -> Iterator[int]:
    """The port of an agent. `values` has the type and value of each OID, such as `integer 2`."""
    port, log = free_port(), folder / "snmpd.log"
    lines = [f'com2sec reader 127.0.0.1 "{COMMUNITY}"', "group readers v1 reader", "group readers v2c reader"]
    lines += ["view all included .1", 'access readers "" any noauth exact all none none']
    lines += [f"createUser {USER}", f"rouser {USER} noauth"]
    lines += [f"override .{oid} {value}" for oid, value in values.items()]
    (folder / "agent.conf").write_text("\n".join(lines) + "\n")
    log.write_text("")
    words = ["/usr/sbin/snmpd", "-f", "-C", "-c", folder / "agent.conf", "-I", "-smux", "-Lf", log]
    with started([*words, f"udp:127.0.0.1:{port}"], env={"SNMP_PERSISTENT_DIR": str(folder), "MIBS": ""}):
        wait_for(lambda: "NET-SNMP version" in log.read_text(), 20, "snmpd runs", 0.02)
        yield port
