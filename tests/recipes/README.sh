# shellcheck shell=bash
# The commands of the README. The programs are built already.
built='s/cargo run --/hearth/'

run 'resize --from' "$built"
says '8 to 10, cold .*too many' 'one server at a time'

elsewhere 'scp hearth' tests/containers/install.py
