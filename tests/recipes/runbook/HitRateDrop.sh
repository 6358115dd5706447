# shellcheck shell=bash
member
misses() { ask 11211 "get user:$RANDOM"{1..200} >/dev/null && "$@"; }
eventually misses prints 'Misses.*stored' hearth status
# A kind of keys gets its name after many of them.
eventually misses prints 'user:.*[Nn]ot stored yet' hearth top --once
while misses true; do sleep 0.2; done &
run 'hearth top'
says 'Misses.*stored' 'user:.*[Nn]ot stored yet'

while ask 11211 'set doomed 0 0 1' x 'delete doomed' >/dev/null; do sleep 0.2; done &
start 'watch deletions'
eventually has_said 'type=deleted key=doomed'
