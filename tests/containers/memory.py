"""The programs under the memory limit of a container."""

import os
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from crowd import crowd
from engine import IMAGE, LOCKED_DOWN, Client, Container, Engine

CLIENTS = 100


def peak_mib(container: Container) -> float:
    """The most memory that the container's program has had, without the pages of its file, which the kernel can drop."""
    status = dict(re.findall(r"(\w+):\s+(\d+) kB", Path(f"/proc/{container.state()['Pid']}/status").read_text()))
    return (int(status["VmHWM"]) - int(status["RssFile"])) / 1024


def a_full_node_serves_large_values_within_the_limit_of_lokis_chart(engine: Engine) -> None:
    for memory in map(int, os.environ.get("HEARTH_CONTAINER_MEMORY", "256").split(",")):
        serve_large_values(engine, memory)


def serve_large_values(engine: Engine, memory: int) -> None:
    limit = [f"--memory={memory * 6 // 5}m", f"--memory-swap={memory * 6 // 5}m"]
    with engine.server(*LOCKED_DOWN, *limit, IMAGE, f"-m {memory}", "--extended=modern,track_sizes", "-I 5m", "-c 16384", "-t 2") as node:
        value, first, items = os.urandom(1_000_000), Client(node.address), memory * 5 // 4
        for number in range(items):
            assert first.set(f"chunk{number}", value) == b"STORED"
        clients, together = [Client(node.address) for _ in range(CLIENTS)], threading.Barrier(CLIENTS)
        # All requests are under way before the first reply is read.
        for number, client in enumerate(clients):
            client.ask_for([f"chunk{items - 1 - (number + step) % 40}" for step in range(4)])
        assert all(client.values() == [value] * 4 for client in clients)

        def store(number: int) -> bytes:
            together.wait()
            return clients[number].set(f"new{number}", value)

        with ThreadPoolExecutor(CLIENTS) as threads:
            assert set(threads.map(store, range(CLIENTS))) == {b"STORED"}
        peak = peak_mib(node)
        print(f"       -m {memory}: at most {peak:.0f} MiB")
        assert peak <= 1.1 * memory + 16
        assert "does not fit" not in node.log()


def a_full_node_lets_a_thousand_clients_with_large_values_wait(engine: Engine) -> None:
    with engine.server(*LOCKED_DOWN, "--memory=307m", "--memory-swap=307m", IMAGE, "-m 256", "-c 2000", "-t 4") as node:
        outcomes = crowd(node.address)
        assert outcomes.keys() == {"STORED", "read"}, f"{outcomes}: {node.log()}"
        print(f"       {outcomes.total()} requests: at most {peak_mib(node):.0f} MiB")
        assert peak_mib(node) <= 1.1 * 256 + 16


def a_router_lets_a_thousand_clients_with_large_values_wait(engine: Engine) -> None:
    with engine.server(IMAGE, "-m 512", "-t 1") as node:
        command = ["router", "--listen=0.0.0.0", "--port=11211", "--threads=2", "--server-timeout=60s", f"--sharded={node.address}:11211"]
        with engine.server(*LOCKED_DOWN, "--memory=512m", "--memory-swap=512m", IMAGE, *command) as router:
            outcomes = crowd(router.address)
            assert outcomes.keys() == {"STORED", "read"}, f"{outcomes}: {router.log()}"
            print(f"       {outcomes.total()} requests: at most {peak_mib(router):.0f} MiB")


def the_programs_fit_their_buffers_to_the_container_or_warn(engine: Engine) -> None:
    for command, metric, mebibytes, fits in [
        ("cache-node -m 128", "cache_node_connection_memory_limit_bytes", range(8, 33), True),
        ("cache-node -m 160", "cache_node_connection_memory_limit_bytes", range(8, 9), False),
        ("router --embedded 1 --embedded-memory 32 -I 1m", "router_client_memory_limit_bytes", range(64, 65), True),
        ("router --embedded 1 --client-memory 200MiB", "router_client_memory_limit_bytes", range(200, 201), False),
    ]:
        with engine.server("--memory=160m", IMAGE, *command.split(), "-t", "1", "--admin=127.0.0.1:9000") as server:
            found = re.search(rf"^{metric} (\S+)", server.execute("hearth", "ask", "127.0.0.1:9000/metrics"), re.MULTILINE)
            assert found and int(float(found[1])) >> 20 in mebibytes, f"{command}: {found}"
            assert ("does not fit" not in server.log()) == fits, f"{command}: {server.log()}"


TESTS = [
    a_full_node_serves_large_values_within_the_limit_of_lokis_chart,
    a_full_node_lets_a_thousand_clients_with_large_values_wait,
    a_router_lets_a_thousand_clients_with_large_values_wait,
    the_programs_fit_their_buffers_to_the_container_or_warn,
]
