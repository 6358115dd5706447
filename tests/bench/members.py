"""Members of `hearth serve` for the benchmarks of forecasts."""

import base64
import itertools
import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import kit

CLIENT_PORT, SERVER_PORT, ADMIN_PORT = 21211, 21212, 29311
NETWORKS = itertools.count(1)
LOGGED_REQUEST_BYTES = 20


@dataclass(frozen=True)
class Layout:
    machines: int
    memory_mib: int = 4
    copies: int = 2


def hearth(*words: object) -> str:
    return subprocess.run([kit.ours("hearth"), *map(str, words)], capture_output=True, text=True, check=True).stdout


class Cluster:
    """Members on a loopback network of their own."""

    def __init__(self, layout: Layout, directory: Path) -> None:
        network = next(NETWORKS)
        self.hosts = [f"127.77.{network}.{number + 1}" for number in range(layout.machines)]
        token = directory / "token"
        token.write_text(os.urandom(16).hex())
        self.token = token.read_text()
        self.target = ["--router", f"{self.hosts[0]}:{ADMIN_PORT}", "--admin-token", str(token)]
        join = ",".join(f"{host}:{ADMIN_PORT}" for host in self.hosts)
        common = f"serve --join {join} --admin-token {token} -m {layout.memory_mib} --copies {layout.copies} -t 1 --persist off"
        self.members = [
            subprocess.Popen(
                [
                    kit.ours("hearth"),
                    *f"{common} --name node{number} --advertise {host}:{ADMIN_PORT} -l {host} -p {CLIENT_PORT}".split(),
                    *["--state", str(directory / host), "--server-args", f"-p {SERVER_PORT}"],
                ],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
            for number, host in enumerate(self.hosts, 1)
        ]

    def found(self) -> None:
        for command in "init", "status":
            deadline = time.monotonic() + 120
            while subprocess.run([kit.ours("hearth"), command, *self.target], capture_output=True, check=False).returncode:
                if time.monotonic() > deadline or any(member.poll() for member in self.members):
                    sys.exit(f"`hearth {command}` does not succeed")
                time.sleep(0.5)

    def ask(self, path: str) -> Any:
        """The answer of the first member's admin API."""
        request = urllib.request.Request(f"http://{self.hosts[0]}:{ADMIN_PORT}{path}", headers={"Authorization": f"Bearer {self.token}"})
        with urllib.request.urlopen(request, timeout=30) as answer:
            return json.load(answer)

    def sample(self) -> tuple[int, int]:
        """The first router samples one key in 2 to the power of a level. Returns that level, and the requests in its log."""
        excerpt = base64.b64decode(self.ask("/forecast/requests?pool=main&most=1000000")["base64"])
        return excerpt[0], len(excerpt) // LOGGED_REQUEST_BYTES

    def stop_one(self) -> None:
        self.hosts.pop()
        self.members[-1].terminate()
        self.members[-1].wait()


@contextmanager
def running(layout: Layout) -> Iterator[tuple[Cluster, Path]]:
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(layout, Path(directory))
        try:
            cluster.found()
            yield cluster, Path(directory)
        finally:
            for member in cluster.members:
                member.kill()
                member.wait()
