"""Small servers on loopback, and a look-aside client for them. The trials of forecasts share these."""

import json
import os
import socket
import subprocess
import time
import urllib.request
from collections.abc import Sequence
from contextlib import ExitStack

from kit import BIN as BIN
from kit import free_port as free_port
from kit import own_state

HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Server:
    """A process that speaks memcached's protocol, and one connection to it. It ends with `stack`."""

    def __init__(self, stack: ExitStack, program: str, *flags: str) -> None:
        port = free_port()
        self.address = f"127.0.0.1:{port}"
        if program == "memcached":
            command = [os.environ.get("MEMCACHED", "memcached"), *(["-u", "root"] if os.getuid() == 0 else [])]
        else:
            command = [str(BIN / program)]
        command += ["-l", "127.0.0.1", "-p", str(port), "-t", "1", *flags]
        process = stack.enter_context(subprocess.Popen(command, env=own_state(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        stack.callback(process.kill)
        deadline = time.monotonic() + 30
        while True:
            try:
                self.wire = stack.enter_context(socket.create_connection(("127.0.0.1", port), 60))
                break
            except ConnectionRefusedError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.01)
        self.wire.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = stack.enter_context(self.wire.makefile("rb"))

    def read(self, items: Sequence[tuple[bytes, int]], ttl: int = 0) -> int:
        """Reads keys, and stores those that miss with a value of their size. Returns the number of misses.

        A key that comes again is read after the store, as it would be if the reads were sent one by one.
        """
        first = dict(items)
        self.wire.sendall(b"".join(b"mg %s\r\n" % key for key in first))
        missed = [key for key in first if not self.replies.readline().startswith(b"HD")]
        stores = b"".join(b"set %s 0 %d %d noreply\r\n%s\r\n" % (key, ttl, first[key], bytes(first[key])) for key in missed)
        again = [key for key, _ in items if first.pop(key, None) is None]
        self.wire.sendall(stores + b"".join(b"mg %s\r\n" % key for key in again))
        return len(missed) + sum(not self.replies.readline().startswith(b"HD") for _ in again)

    def ask(self, command: bytes) -> bytes:
        self.wire.sendall(command + b"\r\n")
        return self.replies.readline()


class Router(Server):
    """Hearth's router in front of `servers`."""

    def __init__(self, stack: ExitStack, servers: Sequence[Server], *flags: str) -> None:
        self.admin = f"127.0.0.1:{free_port()}"
        names = ",".join(server.address for server in servers)
        super().__init__(stack, "router", "--sharded", names, "--admin", self.admin, *flags)

    def use(self, servers: Sequence[Server]) -> None:
        names = ", ".join(f'"{server.address}"' for server in servers)
        HTTP.open(f"http://{self.admin}/topology", f'{{"force": true, "servers": [{names}]}}'.encode(), 60).read()

    def is_steady(self) -> bool:
        return bool(json.load(HTTP.open(f"http://{self.admin}/change", timeout=60))["phase"] == "steady")

    def metric(self, name: str) -> float:
        lines = HTTP.open(f"http://{self.admin}/metrics", timeout=60).read().decode().splitlines()
        return next(float(line.split()[-1]) for line in lines if line.startswith(name))
