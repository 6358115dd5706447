# shellcheck shell=bash
# shellcheck source=tests/recipes/machines.sh
. "$ROOT/tests/recipes/machines.sh"
run 'openssl rand'
found_cluster 'hearth serve'
shares_keys 11211
prints '<html' on 2 curl -fsS http://127.0.0.1:9311/
prints '<html' on 2 curl -fsS http://10.0.0.1:9311/

run 'hearth remove' 's/^/on 2 /'
says 'You may switch off web3' 'web3 10.0.0.3:11212 joins'
eventually prints '3 servers.*All is well' on 1 hearth status
shares_keys 11211
