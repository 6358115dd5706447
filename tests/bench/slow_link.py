"""A link on loopback that delays the replies of a server, as a network or a slow server does."""

import queue
import socket
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress

CHUNK_BYTES = 1 << 20


class SlowLink:
    """A port that leads to `server_port`. Each byte of a reply arrives `delay_seconds` late. It closes with `stack`."""

    def __init__(self, stack: ExitStack, server_port: int, delay_seconds: float = 0.0) -> None:
        self.delay_seconds = delay_seconds
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.port: int = listener.getsockname()[1]
        threading.Thread(target=self._accept, args=(listener, server_port), daemon=True).start()

    def _accept(self, listener: socket.socket, server_port: int) -> None:
        with suppress(OSError):
            while True:
                near, far = listener.accept()[0], socket.create_connection(("127.0.0.1", server_port))
                for source, target, delay in [(near, far, lambda: 0.0), (far, near, lambda: self.delay_seconds)]:
                    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=_forward, args=(source, target, delay), daemon=True).start()


def _forward(source: socket.socket, target: socket.socket, delay_seconds: Callable[[], float]) -> None:
    delayed: queue.Queue[tuple[float, bytes]] = queue.Queue()

    def deliver() -> None:
        with suppress(OSError):
            for due, chunk in iter(delayed.get, (0.0, b"")):
                time.sleep(max(0.0, due - time.monotonic()))
                target.sendall(chunk)
            target.shutdown(socket.SHUT_RDWR)

    threading.Thread(target=deliver, daemon=True).start()
    with suppress(OSError):
        while chunk := source.recv(CHUNK_BYTES):
            delayed.put((time.monotonic() + delay_seconds(), chunk))
    delayed.put((0.0, b""))
