# shellcheck shell=bash
elsewhere 'hearth forecast --database' tests/it/serve/forecasts.rs

# shellcheck source=tests/recipes/traffic.sh
. "$ROOT/tests/recipes/traffic.sh"
traffic cache1:11211 cache2:11211 cache3:11211
run 'forecast --servers' 's/$/ --requests 20000/'
says 'How full are the servers' '0.25×.* 4× ' '5 % more misses' 'loss of one server' 'user: ' 'What would cache-node hit'

run 'hearth record' 's/-o monday.csv/& --rows 12000/'
says '1 of 3 servers' 'Without cache2:11211 the hit rate falls' 'right after' 'for good' "Hearth's router migrates"
if grep -q user: monday.csv; then fail "the recording has names of keys"; fi
