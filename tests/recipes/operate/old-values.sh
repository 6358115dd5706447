# shellcheck shell=bash
member
prints STORED ask 11211 'set greeting 0 0 5' hello
run 'hearth key'
says 'All is well' hello pending

run --check-config
run --strict
says 'fresh: yes warm: yes'
run --strict 's/ --state.*"/ --asynclog-disable || echo "exit code $?"/'
says 'fresh: no' 'exit code 1'
