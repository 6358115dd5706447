# shellcheck shell=bash
servers 127.0.0.1:11211
enter 'hearth router -p 11311 --sharded 127.0.0.1:11211 --admin 127.0.0.1:9311 --conn-limit 4 &'
run 'hearth status'
says 'All is well'

prints STORED ask 11311 'set large 0 0 20000' "$(printf %20000s x)"
while ask 11311 'get large' >/dev/null; do sleep 1; done &
reader=$!
eventually prints large hearth top
run 'hearth top'
says 'BY REQUESTS.*large.*BY BYTES.*large'
stop $reader

for _ in 1 2 3 4; do nc -d 127.0.0.1 11311 & done
is_refused() { ask 11311 version; prints clients_refused hearth status --json; }
eventually is_refused
