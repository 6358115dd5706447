"""Sessions, locks and counters that check each reply against the earlier ones. One client at a time may visit each."""

import itertools
import random
import socket
from collections import Counter
from io import BufferedReader

from network import connect_from

TTL_SECONDS = 3600
TIMEOUT_SECONDS = 10
SERIALS = itertools.count()


class Client:
    """A connection to the member of one machine. It counts what the visits find."""

    def __init__(self, machine: str) -> None:
        self.machine = machine
        self.counts: Counter[str] = Counter()
        self.connection: tuple[socket.socket, BufferedReader] | None = None

    def ask(self, request: str) -> str | None:
        """Returns the value of a hit, or else the reply's first line. `None` is a failed request."""
        self.counts["requests"] += 1
        try:
            reply = self.exchange(request)
        except OSError:
            self.close()
            reply = ""
        if not reply or "ERROR" in reply:
            self.counts["failed requests"] += 1
            return None
        return reply

    def exchange(self, request: str) -> str:
        if self.connection is None:
            wire = connect_from(self.machine, ("127.0.0.1", 11211), TIMEOUT_SECONDS)
            self.connection = wire, wire.makefile("rb")
        wire, lines = self.connection
        wire.sendall(f"{request}\r\n".encode())
        line = lines.readline()
        if line.startswith(b"VALUE"):
            line = lines.readline()
            lines.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionResetError
        return line.decode().strip()

    def close(self) -> None:
        for part in self.connection or ():
            part.close()
        self.connection = None

    def store(self, command: str, key: str, value: str) -> str | None:
        return self.ask(f"{command} {key} 0 {TTL_SECONDS} {len(value)}\r\n{value}")

    def report(self, fault: str, key: str) -> None:
        self.counts[fault] += 1
        print(f"{self.machine}: {fault}: {key}", flush=True)


class Session:
    """Its values are rising numbers."""

    def __init__(self) -> None:
        self.key = f"session:{next(SERIALS)}"
        self.version = 0
        # A confirmed write has replaced all values below this one.
        self.oldest_valid = 0
        self.is_stored = False
        # A failed write may still remove the item.
        self.is_in_doubt = False

    def is_missing(self, client: Client) -> bool:
        reply = client.ask(f"get {self.key}")
        if reply and reply.isdigit() and int(reply) < self.oldest_valid:
            client.report("stale reads", self.key)
        return reply == "END" and self.is_stored and not self.is_in_doubt

    def visit(self, client: Client, dice: random.Random) -> None:
        if self.is_missing(client):
            client.counts["missed gets"] += 1
        elif dice.random() < 0.4:
            self.version += 1
            self.is_stored = dice.random() < 0.95
            reply = client.store("set", self.key, str(self.version)) if self.is_stored else client.ask(f"delete {self.key}")
            if reply is None:
                self.is_in_doubt = True
            else:
                self.oldest_valid = self.version


class Lock:
    def __init__(self) -> None:
        self.renew()

    def renew(self) -> None:
        self.key = f"lock:{next(SERIALS)}"
        self.is_held = False

    def visit(self, client: Client, dice: random.Random) -> None:
        if self.is_held and dice.random() < 0.3:
            self.is_held = False
            reply = client.ask(f"delete {self.key}")
        else:
            reply = client.store("add", self.key, "1")
            if reply == "STORED" and self.is_held:
                client.report("locks granted twice", self.key)
            self.is_held |= reply == "STORED"
        if reply is None:
            self.renew()


class Count:
    # A count is replaced long before its TTL ends.
    MOST = 500

    def __init__(self) -> None:
        self.key = ""
        self.value: int | None = None

    def visit(self, client: Client, _dice: random.Random) -> None:
        if self.value is None or self.value == self.MOST:
            self.key = f"count:{next(SERIALS)}"
            self.value = 0 if client.store("add", self.key, "0") == "STORED" else None
            return
        reply = client.ask(f"incr {self.key} 1")
        if reply == str(self.value + 1):
            self.value += 1
            return
        self.value = None
        if reply is not None:
            client.report("wrong counts", f"{self.key} is {reply}")


class Fragments:
    """Keeps the servers full with values that nobody reads."""

    def visit(self, client: Client, dice: random.Random) -> None:
        client.store("set", f"fragment:{next(SERIALS)}", "x" * dice.randrange(1_000, 40_000))
