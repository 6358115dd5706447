# shellcheck shell=bash
run --asynclog-disable
run --strict
says 'fresh: yes warm: yes'
run --strict 's/ --state.*"/ --asynclog-disable || echo "exit code $?"/'
says 'fresh: no' 'exit code 1'
