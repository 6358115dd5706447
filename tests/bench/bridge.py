"""Members of `hearth serve` in network namespaces on one bridge. Call `network.isolate` first."""

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import kit
from network import ip

JOIN = "10.0.0.1,10.0.0.2,10.0.0.3"


def prepare(folder: Path) -> None:
    """Creates the bridge and the admin token."""
    ip("link add bridge0 up type bridge")
    (folder / "token").write_text(os.urandom(32).hex())


class Member:
    def __init__(self, number: int, folder: Path, *options: str) -> None:
        self.name, self.folder, self.options = f"web{number}", folder, options
        self.inside = ["ip", "netns", "exec", self.name]
        ip(f"netns add {self.name}")
        ip(f"link add {self.name} master bridge0 type veth peer name eth0 netns {self.name}")
        for line in "link set lo up", f"address add 10.0.0.{number}/24 dev eth0", "link set eth0 up":
            ip(f"-n {self.name} {line}")

    def hearth(self, *words: str) -> list[str]:
        return [*self.inside, kit.ours("hearth"), *words, "--admin-token", str(self.folder / "token")]

    def boot(self) -> None:
        ip(f"link set {self.name} up")
        own = ["--name", self.name, "--state", str(self.folder / self.name), "--persist", f"/dev/shm/{self.name}"]
        with (self.folder / f"{self.name}.log").open("a") as log:
            self.process = subprocess.Popen(self.hearth("serve", "--join", JOIN, *own, *self.options), stdout=log, stderr=log)

    def stop(self) -> float:
        """Returns how long the member took to stop."""
        began = time.monotonic()
        self.process.terminate()
        self.process.wait()
        return time.monotonic() - began

    def power_off(self) -> None:
        ip(f"link set {self.name} down")
        self.process.kill()
        self.process.wait()
        shutil.rmtree(f"/dev/shm/{self.name}")

    def await_success(self, line: list[str]) -> None:
        deadline = time.monotonic() + 120
        while (done := subprocess.run(line, capture_output=True, text=True, check=False)).returncode:
            if time.monotonic() > deadline:
                sys.exit(done.stdout + done.stderr)
            time.sleep(0.2)

    def await_port(self) -> None:
        self.await_success([*self.inside, "bash", "-c", ": </dev/tcp/127.0.0.1/11211"])
