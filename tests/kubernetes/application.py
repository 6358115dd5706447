"""An application that uses the cache through its Service, and checks every answer.

Each key belongs to one thread, so the right answer to every get is known. Idle keys are stored first and read only at the end.
"""

import collections
import io
import os
import random
import socket
import ssl
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

THREADS = 4
REQUESTS_PER_SECOND = 30  # of each thread
BUSY_KEYS = 300  # of each thread
IDLE_KEYS = 5000
BATCH = 100


@dataclass
class Service:
    """How to reach the cache. `endpoints` is the file in which kubelet.py lists the routers."""

    endpoints: Path
    tls: ssl.SSLContext | None = None
    login: str = ""


class Connection:
    def __init__(self, service: Service) -> None:
        self.service = service
        self.file: io.BufferedRWPair | None = None

    def ask(self, requests: list[str]) -> list[str]:
        """For each request, the value or the first line of the reply."""
        try:
            if not self.file:
                host, port = random.choice(self.service.endpoints.read_text().splitlines()).split()
                stream = socket.create_connection((host, int(port)), 5)
                if self.service.tls:
                    stream = self.service.tls.wrap_socket(stream, server_hostname="cache")
                self.file = stream.makefile("rwb")
                if login := self.service.login:
                    self.exchange(self.file, [f"set login 0 0 {len(login)}\r\n{login}\r\n"])
            return self.exchange(self.file, requests)
        except (OSError, IndexError) as error:
            self.file = None
            return [f"ERROR {type(error).__name__}"] * len(requests)

    @staticmethod
    def exchange(file: io.BufferedRWPair, requests: list[str]) -> list[str]:
        file.write("".join(requests).encode())
        file.flush()
        replies = []
        for _ in requests:
            line = file.readline()
            if line.startswith(b"VALUE"):
                line, _end = file.readline(), file.readline()
            if not line:
                raise ConnectionResetError
            replies.append(line.decode().strip())
        return replies


def store(key: str, version: int = 0) -> str:
    value = f"{key}={version}"
    return f"set {key} 0 0 {len(value)}\r\n{value}\r\n"


def get(key: str) -> str:
    return f"get {key}\r\n"


class Application:
    """Stores its keys, and then sends requests until `finish`."""

    def __init__(self, service: Service) -> None:
        self.service, self.prefix, self.is_done = service, os.urandom(3).hex(), threading.Event()
        self.idle, self.doomed = ([f"{self.prefix}:{kind}{n}" for n in range(IDLE_KEYS)] for kind in ("idle", "doomed"))
        self.busy = [[f"{self.prefix}:busy{thread}:{n}" for n in range(BUSY_KEYS)] for thread in range(THREADS)]
        self.deleted: list[str] = []
        # The seconds since the start at which each thing happened.
        self.events: dict[str, list[float]] = collections.defaultdict(list)
        # For each miss of a stored key: the key, when its set was sent and answered, and when it was missed.
        self.misses: list[tuple[str, float, float, float]] = []
        if refused := set(self.each(self.idle + self.doomed + sum(self.busy, []), store)) - {"STORED"}:
            raise AssertionError(f"the keys cannot be stored: {refused}")
        self.began = time.time()
        self.threads = [threading.Thread(target=self.work, args=(thread,), daemon=True) for thread in range(THREADS)]
        for thread in self.threads:
            thread.start()

    def each(self, keys: list[str], request: Callable[[str], str]) -> list[str]:
        connection, replies = Connection(self.service), []
        for at in range(0, len(keys), BATCH):
            replies += connection.ask([request(key) for key in keys[at : at + BATCH]])
        return replies

    def is_served(self) -> bool:
        """Whether new keys can be stored and read on all servers."""
        keys = [f"{self.prefix}:{os.urandom(4).hex()}" for _ in range(30)]
        return set(self.each(keys, store)) == {"STORED"} and self.each(keys, get) == [f"{key}=0" for key in keys]

    def note(self, event: str) -> None:
        self.events[event].append(time.time() - self.began)

    def work(self, thread: int) -> None:
        connections, doomed = [Connection(self.service), Connection(self.service)], self.doomed[thread::THREADS]
        # For each key that the cache should hold, when its set was sent and answered.
        stored = dict.fromkeys(self.busy[thread], (self.began, self.began))
        # For each key, the version in the database, and the oldest one that the cache may still return.
        version: collections.Counter[str] = collections.Counter()
        oldest: collections.Counter[str] = collections.Counter()

        def ask(request: str) -> str:
            reply = random.choice(connections).ask([request])[0]
            if "ERROR" in reply:
                self.note(f"{request.split()[0]}: {reply[:50]}")
            return reply

        def write(key: str) -> str:
            sent, reply = time.time(), ask(store(key, version[key]))
            if reply == "STORED":
                stored[key] = (sent, time.time())
            return reply

        while not self.is_done.wait(1 / REQUESTS_PER_SECOND):
            key, chance = random.choice(self.busy[thread]), random.random()
            if chance < 0.08:
                version[key] += 1
                stored.pop(key, None)
                reply = ask(f"delete {key}\r\n") if chance < 0.04 else write(key)
                if reply in ("DELETED", "NOT_FOUND", "STORED"):
                    oldest[key] = version[key]
            elif chance < 0.12 and doomed:
                key = doomed.pop()
                if ask(f"delete {key}\r\n") in ("DELETED", "NOT_FOUND"):
                    self.deleted.append(key)
            elif (reply := ask(get(key))) == "END":
                if key in stored:
                    self.misses.append((key, *stored.pop(key), time.time()))
                else:
                    self.note("misses of keys that are not stored")
                write(key)
            elif "ERROR" not in reply:
                name, _, found = reply.partition("=")
                self.note("hits" if name == key and oldest[key] <= int(found) <= version[key] else "old values")

    def finish(self) -> tuple[int, int]:
        """Stops the requests. Returns how many idle keys are lost, and how many old or foreign values were read."""
        self.is_done.set()
        for thread in self.threads:
            thread.join()
        lost = sum(reply != f"{key}=0" for key, reply in zip(self.idle, self.each(self.idle, get), strict=True))
        back = sum(reply != "END" and "ERROR" not in reply for reply in self.each(self.deleted, get))
        return lost, back + len(self.events.get("old values", []))
