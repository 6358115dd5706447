# shellcheck shell=bash
elsewhere 'hearth wait --safe' tests/it/serve/upkeep.rs

# shellcheck source=tests/recipes/machines.sh
. "$ROOT/tests/recipes/machines.sh"
three_members
shares_keys 11211
is_kept() { prints value on 2 nc -N 127.0.0.1 11211 < <(printf 'get shared\r\n'); }

run cache_memlimit 's/ nc / on 1 nc /'
for number in 1 2 3; do
  prints "limit_maxbytes $((2048 * 1024 * 1024)) " on $number nc -N 10.0.0.$number 11212 < <(printf 'stats\r\n')
done
is_kept
run flush_all 's/ nc / on 1 nc /'
prints '^END' on 2 nc -N 127.0.0.1 11211 < <(printf 'get shared\r\n')
shares_keys 11211

run 'hearth remove' 's/^/on 2 /'
says 'You may switch off web3'
run 'hearth add' 's/^/on 2 /'
says 'web3 10.0.0.3:11212 joins'
on 2 hearth wait --safe --within 90s
is_kept

# web3 dies, and a machine that --join does not name succeeds it.
switch_off 3 KILL
run 'hearth status' 's/^/on 2 /; s/.*status/eventually &/'
machine 4
boot_member 4
eventually prints 'web4 +up' on 2 hearth status
on 2 hearth wait --safe --within 90s
is_kept
