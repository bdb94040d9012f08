"""A UDP server whose answers a test chooses."""

from __future__ import annotations

import contextlib
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator


@contextlib.contextmanager
def server(
    answer: Callable[[bytes], bytes | None], host: str = "127.0.0.1", port: int = 0, *, sender: str = ""
) -> Iterator[str]:
    """The URL of a server. With `sender` it answers from another socket, at that address."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            data, sock = self.request
            if (reply := answer(data)) is None:
                return
            with socket.socket(type=socket.SOCK_DGRAM) as other:
                other.bind((sender or "127.0.0.1", 0))
                (other if sender else sock).sendto(reply, self.client_address)

    class Server(socketserver.UDPServer):
        address_family = socket.AF_INET6 if ":" in host else socket.AF_INET

    with Server((host, port), Handler) as running:
        thread = threading.Thread(target=running.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"udp://{f'[{host}]' if ':' in host else host}:{running.server_address[1]}"
        finally:
            running.shutdown()
            thread.join()
