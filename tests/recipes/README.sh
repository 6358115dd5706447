# shellcheck shell=bash
# The commands of the README. The programs are built already.
built='s/cargo run --/hearth/'

run 'resize --from' "$built"
says '8 to 10, cold .*too many' 'add one server at a time'

start playground "$built"
eventually has_said 'http://127.0.0.1:9311.*hearth add'
eventually prints STORED ask 11311 'set ready 0 0 3' yes
run 'set greeting'
prints '<html' curl -fsS http://127.0.0.1:9311/

# shellcheck source=tests/recipes/machines.sh
. "$ROOT/tests/recipes/machines.sh"
run 'openssl rand'
found_cluster 'hearth serve'
shares_keys 11211
