# shellcheck shell=bash
# As they stand, these commands take a quarter of an hour. So they are simulated here, and most are shortened.
# shellcheck source=tests/recipes/traffic.sh
. "$ROOT/tests/recipes/traffic.sh"
traffic cache1:11211 cache2:11211
run 'hearth record' 's/-o mine.csv/& --rows 16000/; s/--trace.*/& --dry-run/'
says 'From 2 to 3 servers: Cold.* loses [0-9,]+ hits. Warm.* loses no hits' 'and 2 replicas on each of 2 servers'
stop_all

run 'resize --from 4' 's/$/ --dry-run/'
says 'Hit rate' 'From 4 to 5 servers: Cold.* loses [0-9,]+ hits. Warm.* loses no hits.*From 5 to 3 servers: Cold.* loses no hits'

short='s/$/ --dry-run --no-thresholds --time-scale 0.05/'
run builtin:members 's/$/ --dry-run/'
says 'members=true is better'
run builtin:ttl 's/$/ --dry-run --no-thresholds --set load.rate=500 --set workload.keys=2000/'
says 'ttl-jitter=10% is better: most database reads in one second'
run 'lose-node --vary' "$short"
says 'copies=2 is better: extra database reads 0 '

block 'name = "mine"' >mine.toml
run 'run mine.toml' "$short"
says 'members=true is better' 'copies=2 is better'
if has_said 'no effect'; then fail "a setting has no effect"; fi
