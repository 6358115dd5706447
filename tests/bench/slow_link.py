"""A link on loopback that delays or throttles the replies of a server, as a network or a slow server does."""

import queue
import socket
import threading
import time
from contextlib import ExitStack, suppress

CHUNK_BYTES = 1 << 20
# Connections take turns on a throttled link in pieces of this size.
PACKET_BYTES = 16 << 10
# A throttled link makes up for this much time that its threads have overslept.
CATCH_UP_SECONDS = 0.05


class SlowLink:
    """A port that leads to `server_port`. Each byte of a reply arrives `delay_seconds` late. It closes with `stack`.

    If `bytes_per_second` is set, the replies of all connections share that rate. With `is_half_duplex`, so do the
    requests.
    """

    def __init__(self, stack: ExitStack, server_port: int, delay_seconds: float = 0.0) -> None:
        self.delay_seconds = delay_seconds
        self.bytes_per_second = 0.0
        self.is_half_duplex = False
        self._free_at, self._lock = 0.0, threading.Lock()
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.port: int = listener.getsockname()[1]
        threading.Thread(target=self._accept, args=(listener, server_port), daemon=True).start()

    def _accept(self, listener: socket.socket, server_port: int) -> None:
        with suppress(OSError):
            while True:
                near, far = listener.accept()[0], socket.create_connection(("127.0.0.1", server_port))
                for source, target, is_reply in [(near, far, False), (far, near, True)]:
                    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._forward, args=(source, target, is_reply), daemon=True).start()

    def _carry(self, size: int) -> None:
        """Waits until the link has carried `size` more bytes."""
        with self._lock:
            self._free_at = max(self._free_at, time.monotonic() - CATCH_UP_SECONDS) + size / self.bytes_per_second
            done_at = self._free_at
        time.sleep(max(0.0, done_at - time.monotonic()))

    def _forward(self, source: socket.socket, target: socket.socket, is_reply: bool) -> None:
        delayed: queue.Queue[tuple[float, bytes]] = queue.Queue()

        def deliver() -> None:
            with suppress(OSError):
                for due, chunk in iter(delayed.get, (0.0, b"")):
                    time.sleep(max(0.0, due - time.monotonic()))
                    is_throttled = (is_reply or self.is_half_duplex) and self.bytes_per_second
                    step = PACKET_BYTES if is_throttled else len(chunk)
                    for start in range(0, len(chunk), step):
                        packet = chunk[start : start + step]
                        if is_throttled and self.bytes_per_second:
                            self._carry(len(packet))
                        target.sendall(packet)
                target.shutdown(socket.SHUT_RDWR)

        threading.Thread(target=deliver, daemon=True).start()
        with suppress(OSError):
            while chunk := source.recv(CHUNK_BYTES):
                delayed.put((time.monotonic() + (self.delay_seconds if is_reply else 0.0), chunk))
        delayed.put((0.0, b""))
