"""Corrections to apprise's XMPP plugin, which connects in a thread of its own, unseen by the recorder."""

from __future__ import annotations

import threading
from typing import Any, Final

from apprise.plugins.xmpp import base
from apprise.plugins.xmpp.adapter import SlixmppAdapter
from apprise.plugins.xmpp.common import SECURE_MODES

from watchtower.notify.delivery.recorder import Recorder
from watchtower.outbound.blocking import Dialler

NO_SESSION: Final = "the connection ended before the login; check the server's certificate"


def host_of(plugin: base.NotifyXMPP) -> str:
    """Where the plugin connects."""
    return str(plugin.xmpp_host or plugin.host)


def give_address(plugin: base.NotifyXMPP, dialler: Dialler) -> None:
    """Resolve the host for the plugin. TLS still verifies the account's domain. Raises OSError."""
    port = plugin.port or SECURE_MODES[str(plugin.secure_mode)]["default_port"]
    plugin.xmpp_host = dialler.reachable(host_of(plugin), port)


class Adapter(SlixmppAdapter):
    """Detects a disconnect before the login, as after a bad certificate. apprise reports it as success."""

    def __init__(self, recorder: Recorder, **arguments: Any) -> None:
        super().__init__(**arguments)
        self._recorder = recorder

    def process(self) -> bool:
        """Send one message. Return False if the session ended before that."""
        began = threading.Event()
        self.before_message = began.set
        has_ended = super().process()
        if has_ended and not began.is_set():
            self._recorder.last.has_left = False
            self._recorder.last.error = NO_SESSION
        return has_ended and began.is_set()
