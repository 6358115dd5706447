"""Pages that live for two seconds, beside results that live for a day. At most half of the memory is alive."""

import socket
import time
from collections.abc import Sequence
from dataclasses import dataclass

import kit

MIB = 64
SECONDS = 30
# The store keeps values of up to 8 KiB in segments, and larger ones in its heap.
PAGE_SIZES = [4_000, 7_000, 10_000, 100_000]
# What is stored each second.
PAGE_BYTES = 6_000_000
RESULT_BYTES = 500_000


@dataclass(frozen=True)
class Item:
    key: bytes
    ttl_seconds: int
    size: int


class Run:
    """One size of pages at one server. A result has half the size of a page."""

    def __init__(self, server: kit.Server, page_size: int) -> None:
        self.server, self.page_size = server, page_size
        self.wire = socket.create_connection(("127.0.0.1", server.port), timeout=60)
        self.replies = self.wire.makefile("rb")
        self.results: list[Item] = []

    def write(self, second: int) -> None:
        size = self.page_size
        results = [Item(b"result:%d:%d" % (second, n), 86_400, size // 2) for n in range(2 * RESULT_BYTES // size)]
        pages = [Item(b"page:%d:%d" % (second, n), 2, size) for n in range(PAGE_BYTES // size)]
        self.results += results
        # The counter shares a segment with the pages, and outlives them.
        items = [Item(b"counter:%d" % second, 60, 4), *results, *pages]
        self.wire.sendall(b"".join(b"set %s 0 %d %d\r\n%s\r\n" % (i.key, i.ttl_seconds, i.size, bytes(i.size)) for i in items))
        for _ in items:
            self.replies.readline()

    def lost(self) -> int:
        """The results that the server has refused or evicted."""
        self.wire.sendall(b"".join(b"mg %s\r\n" % item.key for item in self.results))
        return sum(not self.replies.readline().startswith(b"HD") for _ in self.results)

    def reported_bytes(self) -> int:
        self.wire.sendall(b"stats\r\n")
        lines = [line.split() for line in iter(self.replies.readline, b"END\r\n")]
        return next(int(words[2]) for words in lines if words[1] == b"bytes")


def compare(servers_by_size: Sequence[Sequence[kit.Server]]) -> None:
    """Prints the table. Each of PAGE_SIZES has its own servers."""
    runs = [Run(server, size) for size, servers in zip(PAGE_SIZES, servers_by_size, strict=True) for server in servers]
    for second in range(SECONDS):
        began = time.monotonic()
        for run in runs:
            run.write(second)
        time.sleep(max(0, began + 1 - time.monotonic()))
    rows = [
        [f"{run.page_size // 1000} KB", run.server.name, f"{run.lost():,} of {len(run.results):,}", f"{run.reported_bytes() / 1e6:.0f}"]
        for run in runs
    ]
    title = f"Pages that live for 2 s, beside results of half their size that live for a day, at a server with {MIB} MiB"
    kit.table(title, ["pages", "server", "results lost", "MB in `bytes`"], rows)
