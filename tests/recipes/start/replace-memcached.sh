# shellcheck shell=bash
run limit_maxbytes
says "STAT limit_maxbytes $((1024 * 1024 * 1024))"

run --persist
store_keys 11213
stop $!
run --persist
has_keys 11213

# shellcheck source=tests/recipes/machines.sh
. "$ROOT/tests/recipes/machines.sh"
hearth token --new
on 1 hearth cache-node &
eventually on 1 nc -z 127.0.0.1 11211
found_cluster 'hearth serve'
shares_keys 11311
