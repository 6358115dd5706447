# shellcheck shell=bash
servers 10.0.0.1:11211 10.0.0.9:11211 10.0.0.2:11211
lost=$!
enter 'hearth router -p 11311 --sharded cache1=10.0.0.1:11211,cache2=10.0.0.2:11211 --admin 127.0.0.1:9311 --state state &'
store_keys 11311
kept=$(ask 10.0.0.1:11211 "get $(echo key:{1..100})" | grep -c ^VALUE)
stop $lost KILL

run 'hearth status' 's/$/ || echo "exit code $?"/'
says 'cache2 is down' 'hearth replace cache2=' 'exit code 1'
# The reader answers the question with yes.
run 'hearth replace' 's/$/ --yes/'
eventually prints 'All is well' hearth status
prints "^$kept \$" grep -c ^VALUE <(ask 11311 "get $(echo key:{1..100})")
store_keys 11311
