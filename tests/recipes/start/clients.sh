# shellcheck shell=bash
python=${HEARTH_CLIENTS_DIR:-$ROOT/target/clients}/venv/bin/python
needs php ruby "$python"
member

mkdir php
block session.save_handler >php/sessions.ini
cat >visit.php <<'END'
<?php session_id("abc"); session_start(); echo "visit ", $_SESSION["visits"] = ($_SESSION["visits"] ?? 0) + 1;
END
for visit in 1 2; do prints "^visit $visit\$" env PHP_INI_SCAN_DIR=:php php visit.php; done
prints VALUE ask 11211 'get memc.sess.key.abc'

# Rails gives the setting to `lookup_store`.
ruby -r active_support -r active_support/cache -e "config = Struct.new(:cache_store).new
$(block config.cache_store)
ActiveSupport::Cache.lookup_store(*config.cache_store).write('rails', 'value')"
prints VALUE ask 11211 'get rails'

block CACHES >settings.py
DJANGO_SETTINGS_MODULE=settings "$python" -c 'from django.core.cache import cache; cache.set("django", "value")'
prints VALUE ask 11211 'get :1:django'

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
