# shellcheck shell=bash
# The commands of the README. The programs are built already.
built='s/cargo run --/hearth/'

run 'resize --from' "$built"
says '8 to 10, cold .*too many' 'one server at a time'

# shellcheck source=tests/recipes/machines.sh
. "$ROOT/tests/recipes/machines.sh"
needs groupadd
copies_token
found_cluster 'hearth serve --join'
shares_keys 11211
