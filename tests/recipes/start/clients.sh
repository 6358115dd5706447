# shellcheck shell=bash
python=${HEARTH_CLIENTS_DIR:-$ROOT/target/clients}/venv/bin/python
needs "$python"
member

# Nothing listens at the second server. Swift must go on reading the keys of the first.
enter 'hearth router -p 11312 --sharded 127.0.0.1:11211,127.0.0.1:11299 --server-timeout 30s &'
cat >outage.py <<'END'
from swift.common.memcached import load_memcache
from swift.common.utils import get_logger
ring = load_memcache({"swift_dir": "."}, get_logger({}))
for number in range(100): ring.set(f"account/{number}", 1)
print("hits:", sum(ring.get(f"account/{number}") or 0 for number in range(100)))
END
printf '%s\n' '[memcache]' 'memcache_servers = 127.0.0.1:11312' {connect,io,pool}'_timeout = 30' >memcache.conf
prints 'hits: 0 ' "$python" outage.py
grep -o 'error_suppression_interval = [0-9]*' "$ROOT/docs/$PAGE" >>memcache.conf
prints 'hits: [3-6][0-9] ' "$python" outage.py
