"""Clients that store what they miss: keys with Zipf popularity, and values of 10 to 200 KB."""

import itertools
import os
import random
import socket
import statistics
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import kit

CLIENTS = 50
ZIPF = 0.8
# The values of all keys would fill the server's memory about ten times.
KEYS = 20_000
SIZES = [random.Random(key).randint(10_000, 200_000) for key in range(KEYS)]
NOISE = memoryview(random.Random(0).randbytes(max(SIZES) + KEYS))
# The gets of one round, and the rounds that fill the server before the measurement.
GETS = 1_000
WARM_ROUNDS = 40
# These rounds are short, so there are this many for each round of the other modes.
ROUNDS_FACTOR = 5


@dataclass
class Round:
    """What the gets of one round have cost a server, with the sets after their misses."""

    cpu_seconds: float
    hits: int


def value_of(key: int) -> memoryview:
    return NOISE[key : key + SIZES[key]]


def cpu_seconds(server: kit.Server) -> float:
    return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{server.pid}/task").glob("*/schedstat")) / 1e9


def receive(client: socket.socket, length: int) -> bytes:
    received = client.recv(length, socket.MSG_WAITALL)
    if len(received) < length:
        raise SystemExit("a server has closed a connection")
    return received


def is_hit(client: socket.socket, key: int) -> bool:
    """Reads and checks the reply to a get."""
    if (start := receive(client, 5)) == b"END\r\n":
        return False
    expected = b"".join([b"VALUE page:%d 0 %d\r\n" % (key, SIZES[key]), value_of(key), b"\r\nEND\r\n"])
    if not expected.startswith(start) or not expected.endswith(receive(client, len(expected) - 5)):
        raise SystemExit(f"a wrong value for page:{key}")
    return True


def play(server: kit.Server, clients: Sequence[socket.socket], keys: Sequence[int]) -> Round:
    """All clients send a get, and those that miss then send a set."""
    cpu, hits = cpu_seconds(server), 0
    for first in range(0, len(keys), CLIENTS):
        asked = list(zip(clients, keys[first : first + CLIENTS], strict=False))
        for client, key in asked:
            client.sendall(b"get page:%d\r\n" % key)
        missed = [(client, key) for client, key in asked if not is_hit(client, key)]
        for client, key in missed:
            client.sendall(b"".join([b"set page:%d 0 0 %d\r\n" % (key, SIZES[key]), value_of(key), b"\r\n"]))
        for client, _ in missed:
            # memcached refuses some values while it moves memory between its size classes.
            reply = receive(client, 8)
            while not reply.endswith(b"\n"):
                reply += receive(client, 1)
        hits += len(asked) - len(missed)
    return Round(cpu_seconds(server) - cpu, hits)


def measure(servers: Sequence[kit.Server], rounds: int) -> list[list[Round]]:
    """The rounds of each server. The servers take turns, and get the same keys."""
    dice, weights = random.Random(1), list(itertools.accumulate((rank + 1) ** -ZIPF for rank in range(KEYS)))
    clients = [[socket.create_connection(("127.0.0.1", server.port)) for _ in range(CLIENTS)] for server in servers]
    for client in itertools.chain(*clients):
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    played: list[list[Round]] = [[] for _ in servers]
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, cores & {1} or cores)
    try:
        for _ in range(WARM_ROUNDS + rounds):
            keys = dice.choices(range(KEYS), cum_weights=weights, k=GETS)
            for place in dice.sample(range(len(servers)), len(servers)):
                played[place].append(play(servers[place], clients[place], keys))
    finally:
        os.sched_setaffinity(0, cores)
        for client in itertools.chain(*clients):
            client.close()
    return [results[WARM_ROUNDS:] for results in played]


def compare(servers: Sequence[kit.Server], rounds: int) -> None:
    """Prints the table. Its ratios are those of the first server to each of the others."""
    played = measure(servers, ROUNDS_FACTOR * rounds)
    rows = []
    for server, results in zip(servers, played, strict=True):
        gets = GETS * len(results)
        ratio = statistics.median(ours.cpu_seconds / theirs.cpu_seconds for ours, theirs in zip(played[0], results, strict=True))
        rows.append(
            [
                server.name,
                f"{sum(result.hits for result in results) / gets * 100:.0f} %",
                f"{sum(result.cpu_seconds for result in results) / gets * 1e6:.1f}",
                "" if server is servers[0] else kit.cost_ratio(ratio),
            ]
        )
    title = f"Clients that store what they miss, with values of 10 to 200 KB, Zipf {ZIPF}, at a full server with {kit.FULL_MIB} MiB"
    kit.table(title, ["server", "hits", "CPU µs for a get and its refill", "ratio"], rows)
