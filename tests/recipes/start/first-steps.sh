# shellcheck shell=bash
start 'hearth serve' "s,^,XDG_STATE_HOME=$PWD/alone ,"
eventually prints STORED ask 11211 'set greeting 0 0 5' hello
stop $! INT

start 'hearth playground'
eventually has_said 'http://127.0.0.1:9311.*hearth add'
eventually prints STORED ask 11311 'set greeting 0 0 5' hello
prints '<html' curl -fsS http://127.0.0.1:9311/
# The next steps need its ports.
stop $! INT

run 'nc 127.0.0.1 11211'
says 'STORED VALUE greeting 0 5 hello END'
run 'nc 127.0.0.1 11311'
says 'STORED VALUE greeting 0 5 hello END'
run 'hearth status'
says 127.0.0.1:11211 127.0.0.1:11212 'All is well'
