"""What the bench scripts share: servers on free ports of loopback, one core each, and `loadtest bench` between them."""

import atexit
import fcntl
import json
import os
import random
import resource
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence, Set
from pathlib import Path
from typing import Any, Protocol

ROOT = Path(__file__).resolve().parents[2]
# The programs of `cargo build --release`. HEARTH_BIN_DIR=target/hearth names those of `ops/release`.
BIN = Path(os.environ.get("HEARTH_BIN_DIR") or Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "release")).resolve()
# Only `ops/release` uses profile-guided optimisation.
IS_OPS_RELEASE = BIN.name == "hearth"
# Servers that are compared take turns of this length. Short turns spread a disturbance over all of them.
SLICE_SECONDS = 0.25
# `tests/bench/all` sets this variable to a file. `table` appends each table to it, as one line of JSON.
TABLES_VARIABLE = "HEARTH_BENCH_TABLES"

# The default state directories of this run's routers, which end with it.
STATES = tempfile.TemporaryDirectory(prefix="hearth-bench-", ignore_cleanup_errors=True)
os.environ["XDG_STATE_HOME"] = STATES.name
os.environ.pop("STATE_DIRECTORY", None)

# 100,000 keys of 32 bytes, values of 100, 50 connections.
SHAPE = ["-K", "32", "-d", "100", "--key-maximum", "100000", "-c", "50"]
MODES = {
    "get p1": ["--ratio", "0:1", "--pipeline", "1"],
    "get p16": ["--ratio", "0:1", "--pipeline", "16"],
    "get p32": ["--ratio", "0:1", "--pipeline", "32"],
    "set p1": ["--ratio", "1:0", "--pipeline", "1"],
    "90/10 p1": ["--ratio", "1:9", "--pipeline", "1"],
    "mget 50": ["--ratio", "0:1", "--pipeline", "1", "--multi-key-get", "50"],
}
# Large values: (ratio of sets to gets, bytes of a value). The keys of a mode hold LARGE_TOTAL_BYTES together.
LARGE_MODES = {
    "get 10k": ("0:1", 10_000),
    "get 100k": ("0:1", 100_000),
    "set 100k": ("1:0", 100_000),
    "set 900k": ("1:0", 900_000),
}
LARGE_TOTAL_BYTES = 100_000_000
# Sets at a server that evicts: the bytes of a value. It has FULL_MIB, and the keys would fill that twice.
FULL_MODES = {"full 100": 100, "full 1k": 1_000, "full 10k": 10_000, "full 40k": 40_000, "full 100k": 100_000, "full 900k": 900_000}
FULL_MIB = 200
# What an item takes beside its value: its key, and about what either server adds.
ITEM_BYTES = 80
# Single gets with another number of connections.
CLIENT_MODES = {"get c8": 8, "get c200": 200}
# What each mode is called in a table.
LABELS = {
    "get p1": "get",
    "set p1": "set",
    "90/10 p1": "90 % gets, 10 % sets",
    "get p16": "16 gets at once",
    "get p32": "32 gets at once",
    "mget 50": "get of 50 keys",
    "get c8": "get, 8 clients",
    "get c200": "get, 200 clients",
    "get 10k": "get of 10 KB",
    "get 100k": "get of 100 KB",
    "set 100k": "set of 100 KB",
    "set 900k": "set of 900 KB",
}
ALL_MODES = list(LABELS)
LABELS |= {mode: f"set of {size} bytes" if size < 1000 else f"set of {size // 1000} KB" for mode, size in FULL_MODES.items()}


def load_of(mode: str) -> tuple[list[str], list[str]]:
    """The flags and the shape of a mode, for `bench`."""
    if mode in MODES:
        return MODES[mode], SHAPE
    if mode in CLIENT_MODES:
        return MODES["get p1"], [*SHAPE[:-1], str(CLIENT_MODES[mode])]
    if mode in FULL_MODES:
        keys = 2 * (FULL_MIB << 20) // (FULL_MODES[mode] + ITEM_BYTES)
        return MODES["set p1"], ["-K", "32", "-d", str(FULL_MODES[mode]), "--key-maximum", str(keys), "-c", "50"]
    ratio, size = LARGE_MODES[mode]
    return ["--ratio", ratio], ["-K", "32", "-d", str(size), "--key-maximum", str(LARGE_TOTAL_BYTES // size), "-c", "50"]


def ours(name: str) -> str:
    path = BIN / name
    if not path.is_file():
        sys.exit(f"no {path}: run `cargo build --release`, or set HEARTH_BIN_DIR to the folder of another build")
    return str(path)


def find_peer(variable: str | None, name: str | None) -> str | None:
    """The program that the environment variable names, or else the one called `name`."""
    path = os.environ.get(variable) if variable else None
    if path and not Path(path).is_file():
        sys.exit(f"{variable}={path} is not a file")
    # Debian installs nutcracker in /usr/sbin, which only root has on the PATH.
    return path or (shutil.which(name) or shutil.which(name, path="/usr/sbin") if name else None)


def peers(*wanted: tuple[str, str | None, str | None]) -> list[tuple[str, str]]:
    """Programs to stand beside ours: (label, path) of those that are here. MEMCACHED=path names a build of your own."""
    found = []
    for label, variable, name in wanted:
        if path := find_peer(variable, name):
            found.append((label, path))
        else:
            print(f"without {label}: {f'set {variable}=path' if variable else f'no {name} on PATH'}")
    return found


def reserved_ports() -> Iterator[int]:
    """Ports that neither the system nor a test gives to another program. The locks are those of `tests/src/ports.rs`."""
    folder = Path(tempfile.gettempdir(), f"hearth-test-ports-{os.geteuid()}")
    folder.mkdir(exist_ok=True)
    blocks = range(12_000, 32_000, 50)
    for first in random.sample(blocks, len(blocks)):
        lock = os.open(folder / str(first), os.O_WRONLY | os.O_CREAT, 0o644)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock)
        else:
            yield from range(first, first + blocks.step)


PORTS = reserved_ports()


def free_port() -> int:
    for port in PORTS:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)):
                return port
    sys.exit("no port is free")


# A script that is told to stop takes its servers with it, as one that ends does.
for stop in (signal.SIGTERM, signal.SIGHUP):
    signal.signal(stop, lambda number, _frame: sys.exit(128 + number))


class Backend(Protocol):
    """What a proxy can send its requests to: a server, or a link to one."""

    port: int


def own_state() -> dict[str, str]:
    """The environment for a process that must not find the state of an earlier router on its port."""
    return {**os.environ, "XDG_STATE_HOME": tempfile.mkdtemp(dir=STATES.name)}


class Server:
    """One process under measurement. Core 0 is the servers', core 1 the client's and the backends'."""

    def __init__(self, name: str, argv: Sequence[str], port: int, core: int | None = 0, wrap: Sequence[str] = ()) -> None:
        self.name, self.argv, self.port = name, argv, port
        # The servers whose CPU time counts as that of this proxy.
        self.behind: Sequence[Server] = ()
        cores = os.sched_getaffinity(0)
        # Where there is only one core, everything shares it.
        self.core = {core} if core is not None and core in cores and len(cores) > 1 else cores
        self.log = tempfile.TemporaryFile()
        self.process = subprocess.Popen(
            [*wrap, *argv],
            env=own_state(),
            stdin=subprocess.DEVNULL,
            stdout=self.log,
            stderr=self.log,
            preexec_fn=lambda: os.sched_setaffinity(0, self.core),
            start_new_session=True,
        )
        atexit.register(self.stop)
        self.wait_ready(120 if wrap else 20)

    @property
    def pid(self) -> int:
        return self.process.pid

    def wait_ready(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            if self.process.poll() is not None:
                break
            try:
                with socket.create_connection(("127.0.0.1", self.port), timeout=5) as probe:
                    # twemproxy knows no `version` without a server; a get is answered by all.
                    probe.sendall(b"get ready-probe\r\n")
                    if probe.recv(100):
                        return
            except OSError:
                pass
            time.sleep(0.02)
        self.stop()
        self.log.seek(0)
        sys.exit(f"{self.name} did not start: {self.log.read().decode(errors='replace')[-2000:]}")

    def target(self) -> str:
        return f"{self.name}=127.0.0.1:{self.port}," + ",".join(str(server.pid) for server in [self, *self.behind])

    def rss(self) -> int:
        with open(f"/proc/{self.pid}/status") as status:
            return next(int(line.split()[1]) * 1024 for line in status if line.startswith("VmRSS"))

    def stop(self) -> None:
        atexit.unregister(self.stop)
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(60)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()


def cache_node(
    name: str = "cache-node", memory: int = 1024, core: int | None = 0, wrap: Sequence[str] = (), args: Sequence[str] = ()
) -> Server:
    port = free_port()
    argv = [ours("cache-node"), "-l", "127.0.0.1", "-p", str(port), *threads(args), "-m", str(memory), "-c", "20000", *args]
    return Server(name, argv, port, core, wrap)


def memcached(name: str, path: str, memory: int = 1024, core: int | None = 0, wrap: Sequence[str] = (), args: Sequence[str] = ()) -> Server:
    port = free_port()
    user = ["-u", "root"] if os.getuid() == 0 else []
    # -R 100: with the default of 20 a pipeline of 32 is answered in two parts, to memcached's loss.
    argv = [path, "-l", "127.0.0.1", "-p", str(port), "-U", "0", "-t", "1", "-m", str(memory), "-c", "20000", "-R", "100"]
    return Server(name, [*argv, *user, *args], port, core, wrap)


def pogocache(path: str, memory: str = "1gb", core: int | None = 0) -> Server:
    port = free_port()
    argv = [path, "-h", "127.0.0.1", "-p", str(port), "--threads", "1", "--maxmemory", memory, "--maxconns", "20000"]
    return Server("pogocache", argv, port, core)


def threads(args: Sequence[str]) -> tuple[str, ...]:
    """One worker, unless `args` say otherwise."""
    return () if "-t" in args else ("-t", "1")


def named(backends: Sequence[Backend]) -> list[str]:
    return [f"n{index}=127.0.0.1:{backend.port}" for index, backend in enumerate(backends)]


def router(backends: Sequence[Backend], core: int | None = 0, wrap: Sequence[str] = (), args: Sequence[str] = ()) -> Server:
    port = free_port()
    servers = ",".join(named(backends))
    argv = [ours("router"), "-l", "127.0.0.1", "-p", str(port), *threads(args), "--sharded", servers, *args]
    return Server("router", argv, port, core, wrap)


def router_by(config: str | Path, name: str = "router", core: int | None = 0, args: Sequence[str] = ()) -> Server:
    """A router over the configuration file `config`."""
    port = free_port()
    argv = [ours("router"), "-l", "127.0.0.1", "-p", str(port), *threads(args), "-c", str(config), *args]
    return Server(name, argv, port, core)


def nutcracker(path: str, backends: Sequence[Backend], core: int | None = 0, wrap: Sequence[str] = (), timeout_ms: int = 0) -> Server:
    port = free_port()
    config = tempfile.NamedTemporaryFile("w", suffix=".yml", delete=False)
    config.write(f"pool:\n  listen: 127.0.0.1:{port}\n  hash: fnv1a_64\n  distribution: ketama\n  preconnect: true\n")
    config.write(f"  timeout: {timeout_ms}\n" if timeout_ms else "")
    config.write("  auto_eject_hosts: false\n  servers:\n")
    config.writelines(f"   - 127.0.0.1:{backend.port}:1 n{index}\n" for index, backend in enumerate(backends))
    config.close()
    stats = str(free_port())
    return Server("twemproxy", [path, "-c", config.name, "-s", stats, "-a", "127.0.0.1", "-v", "2", "-o", "/dev/stderr"], port, core, wrap)


# A request for any key goes to its server; jump hash over as many servers as there are.
MEMCACHED_PROXY_LUA = """
function mcp_config_pools()
    local backends = {{}}
    for index, port in ipairs({{ {ports} }}) do
        backends[index] = mcp.backend("n" .. index, "127.0.0.1", port)
    end
    return mcp.pool(backends)
end
function mcp_config_routes(pool)
    local route = mcp.funcgen_new()
    local handle = route:new_handle(pool)
    route:ready({{ n = "pool", f = function(context)
        return function(request) return context:enqueue_and_wait(request, handle) end
    end }})
    mcp.attach(mcp.CMD_ANY_STORAGE, route)
end
"""


def memcached_proxy(path: str, backends: Sequence[Backend], core: int | None = 0) -> Server:
    """memcached's built-in proxy; needs a memcached built with --enable-proxy."""
    config = tempfile.NamedTemporaryFile("w", suffix=".lua", delete=False)
    config.write(MEMCACHED_PROXY_LUA.format(ports=", ".join(str(backend.port) for backend in backends)))
    config.close()
    return memcached("memcached-proxy", path, memory=64, core=core, args=["-o", f"proxy_config={config.name}"])


def proxies(backends: Sequence[Backend]) -> list[Server]:
    """The proxies that are here, over `backends`."""
    found = [nutcracker(path, backends) for _, path in peers(("twemproxy", "NUTCRACKER", "nutcracker"))]
    return found + [memcached_proxy(path, backends) for _, path in peers(("memcached-proxy", "MEMCACHED_PROXY", None))]


def allow_open_files(wanted: int) -> None:
    """For this process and those it starts."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < wanted:
        if hard < wanted:
            sys.exit(f"needs {wanted} open files, the limit is {hard} (ulimit -Hn)")
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def memory_of_connections(server: Server, count: int, request: bytes, end: bytes) -> tuple[int, float]:
    """RSS before, and bytes of RSS that each of `count` connections adds once it has been served and is idle."""
    idle = server.rss()
    held = []
    for _ in range(count):
        wire = socket.create_connection(("127.0.0.1", server.port), timeout=30)
        wire.sendall(request)
        reply = b""
        while not reply.endswith(end):
            more = wire.recv(1 << 16)
            if not more:
                sys.exit(f"{server.name} hung up after {reply[:100]!r}")
            reply += more
        held.append(wire)
    each = (server.rss() - idle) / count
    for wire in held:
        wire.close()
    return idle, each


def bench(
    servers: Sequence[Server],
    flags: Sequence[str],
    shape: Sequence[str] = SHAPE,
    lag_allowed: bool = False,
    cores: Set[int] = frozenset({1}),
) -> dict[str, Any]:
    """Drives `servers` in alternating slices from `cores`; the figures as loadtest writes them.

    With `lag_allowed` an open loop whose schedule was not kept (exit 3) is no failure: its latencies tell of it.
    """
    with tempfile.NamedTemporaryFile(suffix=".json") as out:
        targets = [word for server in servers for word in ("--target", server.target())]
        argv = [ours("loadtest"), "bench", *targets, *shape, *flags, "--json", out.name]
        there = os.sched_getaffinity(0)
        client = cores if cores <= there else there
        done = subprocess.run(argv, capture_output=True, text=True, preexec_fn=lambda: os.sched_setaffinity(0, client))
        if done.returncode not in ((0, 3) if lag_allowed else (0,)):
            sys.exit(f"{' '.join(argv)}: exit {done.returncode}\n{done.stdout}{done.stderr}")
        figures: dict[str, Any] = json.loads(Path(out.name).read_text())
    for target in figures["targets"]:
        for fault in ("errors", "timeouts", "mismatches"):
            if target[fault]:
                sys.exit(f"{target['name']}: {target[fault]} {fault}; the figures would mean nothing")
    return figures


def compare(servers: Sequence[Server], mode: str, rounds: int) -> dict[str, Any]:
    """The figures of one mode. Their `ratios` are those of the first server to each of the others."""
    flags, shape = load_of(mode)
    if mode in FULL_MODES:
        # A full memcached refuses a few stores of a long pipeline, while the thread that sorts its queues waits for the
        # core. `loadtest` would stop then, but these modes only need the servers to be full.
        for server in servers:
            fill = [ours("loadtest"), "bench", "--target", server.target(), *shape, *flags, "--rounds", "1", "--slice", "0.1"]
            done = subprocess.run(fill, capture_output=True, text=True, check=False)
            if done.returncode and "could not be stored" not in done.stderr:
                sys.exit(done.stderr)
        flags = [*flags, "--noload"]
    figures = bench(servers, [*flags, "--rounds", str(rounds), "--slice", str(SLICE_SECONDS)], shape)
    for target in figures["targets"]:
        # A miss is cheaper than a hit.
        if target["hits"] and target["hit_rate"] < 0.999 or target["gets"] and not target["hits"]:
            sys.exit(f"{target['name']}, {mode}: hit rate {target['hit_rate']}; the figures would mean nothing")
    print(f"  {mode}: CPU ratio " + ", ".join(f"{ratio['cpu']:.2f}" for ratio in figures["ratios"]), flush=True)
    return figures


def cost_ratio(ratio: float) -> str:
    """Hearth's cost divided by a peer's. It is bold where Hearth is behind."""
    return f"**{ratio:.2f}**" if round(ratio, 2) > 1 else f"{ratio:.2f}"


def speed_ratio(ratio: float) -> str:
    """Hearth's speed divided by a peer's. It is bold where Hearth is behind."""
    return f"**{ratio:.2f}**" if round(ratio, 2) < 1 else f"{ratio:.2f}"


def compare_all(ours: Server, peers: Sequence[Server], modes: Sequence[str], rounds: int, setting: str = "") -> None:
    """A table of `modes`, with the ratios to each peer. `setting` ends its title."""
    cost_tables({mode: compare([ours, *peers], mode, rounds) for mode in modes}, setting)


def cost_tables(runs: dict[str, dict[str, Any]], setting: str) -> None:
    """A table with the ratios to each peer, from the figures that `compare` has returned for each mode."""
    ours, *peers = (target["name"] for target in next(iter(runs.values()))["targets"])
    rows = []
    for mode, figures in runs.items():
        target, ratios = figures["targets"][0], figures["ratios"]
        cpu = [f"{target['server_cpu_us_per_request']:.1f}", *(cost_ratio(ratio["cpu"]) for ratio in ratios)]
        rate = f"{float(format(target['requests_per_second'], '.3g')):,.0f}"
        rows.append([LABELS[mode], *cpu, rate, *(speed_ratio(ratio["throughput"]) for ratio in ratios)])
    compared = [f"ratio to {peer}" for peer in peers]
    header = ["request", "CPU µs", *compared, "requests/s", *compared]
    table(f"CPU time per request and requests per second of {ours}{setting}", header, rows)


def table(title: str, header: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    """Prints a table. `tests/bench/all` copies its words to the manual, so write them for that reader."""
    lines = [[str(cell) for cell in row] for row in [header, *rows]]
    if path := os.environ.get(TABLES_VARIABLE):
        with open(path, "a", encoding="utf-8") as file:
            file.write(json.dumps({"title": title, "header": lines[0], "rows": lines[1:]}) + "\n")
    print(f"\n{title}")
    lines = [[cell.strip("*") for cell in row] for row in lines]
    widths = [max(len(row[column]) for row in lines) for column in range(len(header))]
    for row in lines:
        cells = [
            cell.ljust(width) if column == 0 else cell.rjust(width) for column, (cell, width) in enumerate(zip(row, widths, strict=False))
        ]
        print("  ".join(cells).rstrip())
    sys.stdout.flush()
