"""Clusters as "Go to production" sets them up, and an application for them. All processes use all cores."""

import os
import random
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import kit

ANY_CORE = -1
MACHINES, MEMORY_MIB = 3, 64
KEYS = 20_000
VALUE = b"v" * 500


def kept(stack: ExitStack, server: kit.Server) -> kit.Server:
    stack.callback(server.process.wait)
    stack.callback(server.process.kill)
    return server


def start(stack: ExitStack, *argv: str) -> kit.Server:
    port = kit.free_port()
    return kept(stack, kit.Server(argv[0], [*argv, "-l", "127.0.0.1", "-p", str(port)], port, ANY_CORE))


def routers(stack: ExitStack, count: int, servers: Sequence[kit.Backend], *flags: str) -> list[kit.Server]:
    """Routers with an admin address and a state folder. The first one is their coordinator."""
    folder = stack.enter_context(tempfile.TemporaryDirectory())
    started, coordinator = [], "own"
    for number in range(count):
        admin = f"127.0.0.1:{kit.free_port()}"
        own = ["--admin", admin, "--state", f"{folder}/{number}", "--coordinator", coordinator]
        started.append(start(stack, kit.ours("hearth"), "router", "--sharded", ",".join(kit.named(servers)), *own, *flags))
        if number == 0:
            coordinator = f"http://{admin}"
    return started


def await_well(admin: str) -> None:
    deadline = time.monotonic() + 120
    while subprocess.run([kit.ours("hearth"), "status", "--router", admin], capture_output=True, check=False).returncode:
        if time.monotonic() > deadline:
            sys.exit("`hearth status` finds a problem")
        time.sleep(0.5)


def members(stack: ExitStack, tool: Sequence[str] = (), flags: Sequence[str] = ()) -> tuple[list[kit.Server], list[int]]:
    """The members, and the ports of their servers. Their items are in /dev/shm, as by default. The last runs in `tool`."""
    folder = stack.enter_context(tempfile.TemporaryDirectory())
    items = stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm"))
    Path(folder, "token").write_text(os.urandom(32).hex())
    token = ["--admin-token", f"{folder}/token"]
    admins, ports = [f"127.0.0.1:{kit.free_port()}" for _ in range(MACHINES)], [kit.free_port() for _ in range(MACHINES)]
    started = []
    for number, (admin, port) in enumerate(zip(admins, ports, strict=True)):
        own = ["--name", f"web{number}", "--advertise", admin, "--state", f"{folder}/{number}", "--persist", f"{items}/{number}"]
        line = [kit.ours("hearth"), "serve", "--join", ",".join(admins), *token, "-m", str(MEMORY_MIB)]
        front = kit.free_port()
        argv = [*line, *own, *flags, f"--server-args=-p {port}", "-l", "127.0.0.1", "-p", str(front)]
        started.append(kept(stack, kit.Server(argv[0], argv, front, ANY_CORE, tool if number == MACHINES - 1 else ())))
    subprocess.run([kit.ours("hearth"), "init", "--router", admins[0], *token], check=True, stdout=subprocess.DEVNULL)
    await_well(admins[0])
    return started, ports


def name(number: int) -> bytes:
    return b":1:catalogue:item:%08d" % number


class Client:
    """One worker of a web server. Each kind of work returns whether all replies were right."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.wire: socket.socket | None = None

    def close(self) -> None:
        if self.wire:
            self.wire.close()
        self.wire = None

    def ask(self, request: bytes, end: bytes, count: int = 1) -> bytes:
        self.wire = self.wire or socket.create_connection(("127.0.0.1", self.port), 60)
        self.wire.sendall(request)
        reply = b""
        while reply.count(end) < count:
            more = self.wire.recv(1 << 16)
            if not more:
                raise ConnectionError("the proxy has closed the connection")
            reply += more
        return reply

    def hits(self, numbers: Sequence[int]) -> int:
        return self.ask(b"get %s\r\n" % b" ".join(map(name, numbers)), b"END\r\n").count(VALUE)

    def store(self, numbers: Sequence[int]) -> bool:
        sets = b"".join(b"set %s 0 3600 %d\r\n%s\r\n" % (name(number), len(VALUE), VALUE) for number in numbers)
        return self.ask(sets, b"\r\n", len(numbers)) == b"STORED\r\n" * len(numbers)

    def fill(self) -> None:
        deadline = time.monotonic() + 120
        for first in range(0, KEYS, 100):
            while not self.store(range(first, first + 100)):
                if time.monotonic() > deadline:
                    raise TimeoutError("the cluster stores nothing")
                time.sleep(0.1)

    def get(self, keys: int = 1) -> bool:
        return self.hits(random.sample(range(KEYS), keys)) == keys

    def edit(self) -> bool:
        return self.store([random.randrange(KEYS)])

    def refill(self) -> bool:
        new = [random.randrange(KEYS, 1 << 48)]
        return self.hits(new) == 0 and self.store(new)

    def page(self) -> bool:
        return all(self.get(keys) for keys in (1, 1, 1, 1, 1, 15)) and self.refill()

    def visit(self) -> bool:
        self.close()
        return self.page()
