# shellcheck shell=bash
elsewhere 'hearth resize --to' tests/it/serve/forecasts.rs

run 'resize --from 8 --to 10' 's/$/ --dry-run/'
says '8 to 10, cold .*too many' 'one server at a time' 'An example.*cold loses [0-9,]+ hits, and warm loses no hits'

run 'resize --from 8 --to 4'
says 'The items do not fit' '[0-9]+ % more memory'

elsewhere 'hearth forecast --database' tests/it/serve/forecasts.rs

# shellcheck source=tests/recipes/traffic.sh
. "$ROOT/tests/recipes/traffic.sh"
traffic cache1:11211 cache2:11211 cache3:11211
run 'forecast --servers' 's/$/ --requests 20000/'
says 'How full are the servers' '0.25×.* 4× ' '5 % more misses' 'loss of one server' 'user: ' 'What would cache-node hit'

run 'hearth record --nodes' 's/-o monday.csv/& --rows 12000/'
says '1 of 3 servers' 'Without cache2:11211 the hit rate falls' 'right after' 'for good' "Hearth's router migrates"
if grep -q user: monday.csv; then fail "the recording has names of keys"; fi
stop_all

# As they stand, the runs take minutes, so they are simulated here.
traffic cache1:11211 cache2:11211
run 'hearth record --servers' 's/-o mine.csv/& --rows 16000/; s/--trace.*/& --dry-run/'
says 'From 2 to 3 servers: Cold.* loses [0-9,]+ hits. Warm.* loses no hits' 'and 2 replicas on each of 2 servers'
stop_all

run 'resize --from 4' 's/$/ --dry-run/'
says 'Hit rate' 'From 4 to 5 servers: Cold.* loses [0-9,]+ hits. Warm.* loses no hits.*From 5 to 3 servers: Cold.* loses no hits'
