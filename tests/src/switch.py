"""A switch in user space, with cables as long as a test wants them, between the interfaces of its network namespace.

    NAME MILLISECONDS    that cable takes so long, each way
    NAME cut             nothing gets through

is what standard input says, a line each; each is answered when it holds.
"""

import heapq
import itertools
import os
import select
import socket
import time

# From linux/if_packet.h. With the header, frames keep what the kernel has left for a network card to do: their checksums.
SOL_PACKET, PACKET_VNET_HDR, PACKET_OUTGOING = 263, 15, 4
ETH_P_ALL = 3
FRAME_MAX = 1 << 17

ports: dict[str, socket.socket] = {}
delays: dict[str, float | None] = {}
under_way: list[tuple[float, int, str, bytes]] = []
order = itertools.count()


def port(name: str) -> socket.socket:
    if name not in ports:
        ports[name] = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
        ports[name].setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
        ports[name].bind((name, ETH_P_ALL))
    return ports[name]


def take(name: str) -> None:
    try:
        frame, source = ports[name].recvfrom(FRAME_MAX)
    except OSError:
        return  # The machine has gone.
    if source[2] == PACKET_OUTGOING or (own_delay := delays[name]) is None:
        return
    for other, delay in delays.items():
        if other != name and delay is not None:
            heapq.heappush(under_way, (time.monotonic() + own_delay + delay, next(order), other, frame))


while True:
    wait = max(0, under_way[0][0] - time.monotonic()) if under_way else None
    watched: list[int | socket.socket] = [0, *ports.values()]
    readable = select.select(watched, [], [], wait)[0]
    for name in [name for name, port in ports.items() if port in readable]:
        take(name)
    while under_way and under_way[0][0] <= time.monotonic():
        _, _, name, frame = heapq.heappop(under_way)
        try:
            ports[name].send(frame)
        except OSError:
            pass  # An interface that is down loses it, as a network does.
    if 0 in readable:
        said = os.read(0, 4096).decode()
        if not said:
            break
        for name, length in map(str.split, said.splitlines()):
            port(name)
            delays[name] = None if length == "cut" else float(length) / 1000
            print("done", flush=True)
