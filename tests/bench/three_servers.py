"""Three servers for a real application, alone or behind a proxy with its default timeouts."""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import kit

PYTHON = os.environ.get("HEARTH_CLIENTS_DIR", str(kit.ROOT / "target/clients")) + "/venv/bin/python"

Cache = tuple[str, list[kit.Server]]


@contextmanager
def cache(name: str) -> Iterator[Cache]:
    """Yields the addresses for clients, and the servers. The name of Hearth is followed by options of its router."""
    kind, *flags = name.replace("`", "").split()
    with ExitStack() as stack:

        def own(server: kit.Server) -> kit.Server:
            stack.callback(server.stop)
            return server

        if kind == "Hearth":
            servers = [own(kit.cache_node(memory=64, core=-1, args=["-t", "2"])) for _ in range(3)]
            admin, state = f"127.0.0.1:{kit.free_port()}", stack.enter_context(tempfile.TemporaryDirectory())
            role = ["-t", "2", "--state", state, "--admin", admin, "--coordinator", "own"]
            fronts = [own(kit.router(servers, core=-1, args=[*role, *flags]))]
            for _ in range(120):
                if subprocess.run([kit.ours("hearth"), "status", "--router", admin], capture_output=True, check=False).returncode == 0:
                    break
                time.sleep(0.5)
            else:
                sys.exit("`hearth status` finds a problem before the first stall")
        else:
            fronts = servers = [own(kit.memcached("memcached", os.environ.get("MEMCACHED", "memcached"), 64, -1)) for _ in range(3)]
            if kind == "twemproxy":
                fronts = [own(kit.nutcracker(kit.find_peer("NUTCRACKER", "nutcracker") or "nutcracker", servers, -1, timeout_ms=1000))]
        yield ",".join(f"127.0.0.1:{front.port}" for front in fronts), servers
