"""The programs under the memory limit of a container."""

import os
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from crowd import crowd
from engine import IMAGE, LOCKED_DOWN, ROOT, Client, Container, Engine, wait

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


def a_full_member_serves_two_thousand_clients_within_the_limit_of_the_manual(engine: Engine) -> None:
    memory = 256
    limit = max(memory * 6 // 5, memory + 50)
    assert "1.2 times `-m`, and at least `-m` plus 50 MiB" in (ROOT / "docs/operate/sizing.md").read_text()
    addresses, shared = [engine.new_address() for _ in range(3)], engine.folder("token")
    (shared / "token").write_text("0123456789abcdef0123456789abcdef\n")
    options = [f"--memory={limit}m", f"--memory-swap={limit}m", "--shm-size=320m", f"--volume={shared}:/shared:ro"]
    command = f"serve --join {','.join(addresses)} --admin-token /shared/token --state /var/lib/hearth -l 0.0.0.0 -m {memory} -t 4"
    members = [engine.start([*options, IMAGE, *command.split(), "--router-args=--server-timeout=60s"], address) for address in addresses]
    try:
        wait("the cluster is founded", lambda: members[0].attempt("hearth", "init", "--admin-token=/shared/token").returncode == 0)
        wait("all is well", lambda: members[0].attempt("hearth", "status", "--admin-token=/shared/token").returncode == 0)
        first = Client(addresses[0])
        assert all(first.set(f"chunk{number}", b"v" * 900_000) == b"STORED" for number in range(memory * 2))
        for largest in 1_000_000, 30_000:
            outcomes = crowd(addresses[0], 2000, largest)
            assert outcomes.keys() == {"STORED", "read"}, f"{outcomes}: {members[0].log()}"
            print(f"       {outcomes.total()} requests of up to {largest} bytes: at most {max(map(peak_mib, members)):.0f} of {limit} MiB")
        # The kernel kills a member that exceeds the limit.
        assert all(member.state()["Running"] and "does not fit" not in member.log() for member in members)
    finally:
        for member in members:
            member.remove()


def a_member_divides_its_limits_once_or_warns(engine: Engine) -> None:
    def gauge(metrics: str, name: str) -> int:
        found = re.search(rf"^{name} (\S+)", metrics, re.MULTILINE)
        assert found, name
        return int(float(found[1]))

    for memory, fits in (256, True), (280, False):
        with engine.server("--memory=307m", IMAGE, "serve", "--state=/var/lib/hearth", "--persist=off", f"-m{memory}", "-t2") as member:
            assert ("does not fit" not in member.log()) == fits, member.log()
            metrics = member.execute("hearth", "ask", "127.0.0.1:9311/metrics")
        buffers = ["cache_node_connection_memory_limit_bytes", "router_client_memory_limit_bytes", "router_spool_limit_bytes"]
        assert not fits or sum(gauge(metrics, name) for name in buffers) <= (307 - memory - 16) << 20
        # The router keeps a quarter of its files for its connections to servers.
        assert gauge(metrics, "cache_node_connections_limit") + gauge(metrics, "router_client_connections_limit") * 4 // 3 <= 4096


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
    a_full_member_serves_two_thousand_clients_within_the_limit_of_the_manual,
    a_member_divides_its_limits_once_or_warns,
    the_programs_fit_their_buffers_to_the_container_or_warn,
]
