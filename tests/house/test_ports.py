"""Tests that run side by side do not get each other's ports."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import ports


@pytest.fixture(autouse=True)
def own_counter(tmp_path, monkeypatch):
    """Takes 400 ports from the shared counter, and hands them out by another."""
    monkeypatch.setattr(ports, "PORTS", ports.free_ports(400))
    monkeypatch.setattr(ports, "COUNTER", tmp_path / "counter")


def test_no_port_is_given_out_twice():
    """Four takers get every port once. Each call opens and locks the counter again, as a process would."""
    with ThreadPoolExecutor(4) as pool:
        given = [port for some in pool.map(ports.free_ports, [100] * 4) for port in some]
    assert sorted(given) == sorted(ports.PORTS)
    assert ports.free_port() == ports.PORTS[0]


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM])
def test_a_port_in_use_on_another_address_is_skipped(kind):
    """Other programs on the machine do not know the counter."""
    with socket.socket(type=kind) as sock:
        sock.bind(("127.0.0.21", ports.PORTS[0]))
        assert ports.free_port() == ports.PORTS[1]
