# shellcheck shell=bash
# shellcheck source=tests/recipes/machines.sh
. "$ROOT/tests/recipes/machines.sh"
three_members
shares_keys 11211
run 'hearth status' 's/^/on 2 /'
says 'All is well'

# The coordinator's machine dies.
switch_off 1 KILL
eventually prints 'coordinator on web[23].*hearth remove web1' on 3 hearth status
prints value on 3 nc -N 127.0.0.1 11211 < <(printf 'get shared\r\n')
boot_member 1
on 3 hearth wait --safe --within 90s
