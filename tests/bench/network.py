"""Machines as network namespaces, with a delay between them. It needs root, but not the kernel's netem."""

import ctypes
import fcntl
import multiprocessing
import os
import select
import socket
import struct
import subprocess
import sys
import time
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

# From linux/if_tun.h and linux/sched.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI, CLONE_NEWNET = 0x400454CA, 0x0001, 0x1000, 0x40000000
MTU_BYTES = 9000
# Where an IPv4 header has its destination.
DESTINATION = slice(16, 20)


def isolate() -> None:
    """Starts this script again in namespaces of its own. The kernel ends all their processes with it."""
    if os.geteuid():
        sys.exit("this benchmark needs root, for its network namespaces")
    if os.getpid() != 1:
        namespaces = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        os.execvp("unshare", [*namespaces, sys.executable, *sys.argv])
    Path("/run/netns").mkdir(exist_ok=True)
    for private in "/run/netns", "/dev/shm":
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", private], check=True)


def ip(line: str) -> None:
    subprocess.run(["ip", *line.split()], check=True)


def _enter(namespace: BinaryIO) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot enter the namespace")


def connect_from(machine: str, address: tuple[str, int], timeout_seconds: float) -> socket.socket:
    with Path("/proc/thread-self/ns/net").open("rb") as own, Path("/run/netns", machine).open("rb") as other:
        _enter(other)
        try:
            return socket.create_connection(address, timeout_seconds)
        finally:
            _enter(own)


class Machine:
    """All its packets for other machines come out of the file `device`."""

    def __init__(self, number: int) -> None:
        self.name, self.address = f"web{number}", f"10.0.0.{number}"
        self.inside = ["ip", "netns", "exec", self.name]
        self.device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH22x", b"eth0", IFF_TUN | IFF_NO_PI))
        ip(f"netns add {self.name}")
        ip(f"link set eth0 netns {self.name}")
        for line in "link set lo up", f"address add {self.address}/24 dev eth0", f"link set eth0 mtu {MTU_BYTES} up":
            ip(f"-n {self.name} {line}")

    def connect(self, host: str, port: int) -> socket.socket:
        wire = connect_from(self.name, (host, port), 30)
        wire.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return wire


def _forward(devices: Mapping[bytes, int], delay_seconds: float) -> None:
    sources = list(devices.values())
    delayed: deque[tuple[float, int, bytes]] = deque()
    while True:
        wait = max(0.0, delayed[0][0] - time.monotonic()) if delayed else None
        for source in select.select(sources, [], [], wait)[0]:
            packet = os.read(source, MTU_BYTES)
            if target := devices.get(packet[DESTINATION]):
                delayed.append((time.monotonic() + delay_seconds, target, packet))
        while delayed and delayed[0][0] <= time.monotonic():
            _, target, packet = delayed.popleft()
            # TCP repeats a packet that is lost here.
            with suppress(OSError):
                os.write(target, packet)


def machines(count: int, delay_seconds: float) -> list[Machine]:
    """Each packet between two of them arrives at least `delay_seconds` late. Call `isolate` first."""
    made = [Machine(number + 1) for number in range(count)]
    devices = {socket.inet_aton(machine.address): machine.device for machine in made}
    multiprocessing.get_context("fork").Process(target=_forward, args=(devices, delay_seconds), daemon=True).start()
    return made
