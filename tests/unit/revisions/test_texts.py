"""How a text travels between peers."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest

from watchtower.core.model import State
from watchtower.revisions.host_file import HostFile
from watchtower.revisions.texts import MissingTextError, PartRequest, RevisionTexts

TEXT = "services:\n" + "".join(f"  service-{number}: https://shop.example.com/\n" for number in range(5_000))


def peer(tmp_path, call=None):
    (path := tmp_path / "w.yaml").write_text("services: {a: 'tcp://db:1'}")
    file = HostFile(path=path, peer=None, environ={})
    return RevisionTexts(
        file, lambda: file.load(None), SimpleNamespace(state=State()), SimpleNamespace(call=call)
    )


def test_a_text_is_fetched_once_for_its_plan_and_its_revision(tmp_path):
    async def answer(_peer, body, _timeout_s):
        request = msgspec.json.decode(body, type=PartRequest)
        return await sender.part(request)

    sender, receiver = peer(tmp_path), peer(tmp_path, call := AsyncMock(wraps=answer))
    with sender.offering(TEXT) as text_hash:
        assert [asyncio.run(receiver.fetch(text_hash, "b")) for _ in range(2)] == [TEXT] * 2
    assert call.call_count == 1


@pytest.mark.parametrize("reply", [b"", b"services: {}", b"x\x9cKL\x04"])
def test_a_wrong_or_cut_reply_is_no_text(tmp_path, reply):
    with pytest.raises(MissingTextError):
        asyncio.run(peer(tmp_path, AsyncMock(return_value=reply)).fetch("0" * 64, "b"))
