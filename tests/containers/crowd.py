"""Many clients that get and set values, by default of 0.5 to 1 MB, with a pause before they read a value.

They take turns in one thread. A thread of its own could starve for seconds, and would then be closed as stalled.
"""

import asyncio
import os
import random
import resource
import socket
import time
from collections import Counter

from engine import PATIENCE_SECONDS, Client

CLIENTS = 1000
KEYS = 400
SECONDS = float(os.environ.get("HEARTH_CONTAINER_SECONDS", "5"))
NOISE = os.urandom(1_000_000)


async def receive(connection: socket.socket, reply: bytearray) -> None:
    """Appends the next bytes to a reply."""
    # A socket that always has bytes must not keep the other clients waiting.
    await asyncio.sleep(0)
    received = await asyncio.get_running_loop().sock_recv(connection, 256 << 10)
    assert received, "closed"
    reply += received


async def receive_line(connection: socket.socket) -> tuple[str, bytearray]:
    """Returns the first line of a reply, and the bytes that came after it."""
    reply = bytearray()
    while b"\r\n" not in reply:
        await receive(connection, reply)
    line, _, rest = reply.partition(b"\r\n")
    return line.decode(), rest


async def store(connection: socket.socket, key: bytes, largest: int) -> str:
    # Copies of the values would keep all clients busy for seconds.
    value = memoryview(NOISE)[: random.randint(largest // 2, largest)]
    for part in b"set %s 0 0 %d\r\n" % (key, len(value)), value, b"\r\n":
        await asyncio.get_running_loop().sock_sendall(connection, part)
    line, _ = await receive_line(connection)
    return line


async def read(connection: socket.socket, key: bytes) -> str:
    await asyncio.get_running_loop().sock_sendall(connection, b"get %s\r\n" % key)
    await asyncio.sleep(2 * random.random())
    line, rest = await receive_line(connection)
    if not line.startswith("VALUE"):
        return "read" if line == "END" else line
    length, end = int(line.split()[3]), b"\r\nEND\r\n"
    while len(rest) < length + len(end):
        await receive(connection, rest)
    return "read" if rest == NOISE[:length] + end else "wrong value"


async def work(connection: socket.socket, largest: int) -> Counter[str]:
    outcomes: Counter[str] = Counter()
    connection.setblocking(False)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # Between two machines, sockets take much less of a value than on one.
    for buffer in (socket.SO_RCVBUF, socket.SO_SNDBUF):
        connection.setsockopt(socket.SOL_SOCKET, buffer, 64 << 10)
    end = time.monotonic() + SECONDS
    try:
        while outcomes.total() < 2 or time.monotonic() < end:
            key = b"key%d" % random.randrange(KEYS)
            request = store(connection, key, largest) if random.random() < 0.5 else read(connection, key)
            outcomes[await asyncio.wait_for(request, PATIENCE_SECONDS)] += 1
    except (OSError, AssertionError) as error:
        outcomes[repr(error)] += 1
    return outcomes


def crowd(host: str, count: int = CLIENTS, largest: int = len(NOISE)) -> Counter[str]:
    """Runs the clients against a server or a router, and counts the outcomes of their requests."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    first = Client(host)
    for number in range(KEYS):
        assert first.set(f"key{number}", NOISE[: largest - number]) == b"STORED"
    clients = [Client(host) for _ in range(count)]

    async def together() -> Counter[str]:
        return sum(await asyncio.gather(*(work(client.socket, largest) for client in clients)), Counter())

    return asyncio.run(together())
