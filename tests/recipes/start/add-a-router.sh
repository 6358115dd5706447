# shellcheck shell=bash
python=${HEARTH_CLIENTS_DIR:-$ROOT/target/clients}/venv/bin/python
needs root memcached "$python"
# Stores the keys of `has_keys`, and the page's key, as the application does without a router.
application() {
  "$python" -c 'import sys, pymemcache
client = pymemcache.HashClient([(host, int(port)) for host, port in (each.split(":") for each in sys.argv[1:])], default_noreply=False)
for key in ["user:4711", *(f"key:{number}" for number in range(1, 101))]: client.set(key, "value")' "$@"
}

run '--hash pymemcache'
for port in 11211 11212; do eventually prints VERSION ask $port version; done
application 127.0.0.1:11211 127.0.0.1:11212
eventually has_keys 11311

servers 10.0.0.1:11211 10.0.0.2:11211
application 10.0.0.1:11211 10.0.0.2:11211
run --verify-placement

run 'set greeting'
says 'STORED VALUE greeting 0 5 hello END'

block '"pools"' >router.json
enter 'hearth router -p 11312 -c router.json &'
has_keys 11312
prints ERROR ask 11312 flush_all
