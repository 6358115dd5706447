# shellcheck shell=bash
# shellcheck source=tests/recipes/machines.sh
. "$ROOT/tests/recipes/machines.sh"
install -D -m 600 <(openssl rand -hex 32) /etc/hearth/admin-token
machine 4
addresses 10.0.0.100
ip route add 10.0.0.0/24 dev bridge0

boot() { # boot NUMBER ADDRESS COORDINATOR: starts its server and its router, as the job `$!`
  {
    on "$1" hearth cache-node -t 1 -l "$2" &
    on "$1" hearth router -t 1 -l "$2" -p 11311 --admin "$2:9311" --admin-token /etc/hearth/admin-token --state "$PWD/state$1" \
      --sharded web1=10.0.0.1:11211,web2=10.0.0.2:11211,web3=10.0.0.3:11211 --copies 2 --coordinator "$3" &
    wait
  } >>"$WORK/output.web$1" 2>&1 &
}
switch_off() { # switch_off NUMBER SIGNAL
  ip netns pids "web$1" | xargs kill "-$2"
  eventually is_off "$1"
}
is_off() { [ -z "$(ip netns pids "web$1")" ]; }
at() { printf 's|^(hearth [^#]*).*|on %s \\1 --yes --router %s:9311 --admin-token /etc/hearth/admin-token|' "$1" "$2"; }
is_well() { eventually prints "$2 routers.*$2 servers.*All is well\\." hearth status --router "$1:9311"; }

boot 1 10.0.0.1 own
for number in 2 3; do boot $number 10.0.0.$number http://10.0.0.1:9311; done
is_well 10.0.0.2 3
store_keys 10.0.0.2:11311

cp -a state1 state4
boot 4 10.0.0.4 own
eventually prints '4 routers.*All is well' hearth status --router 10.0.0.4:9311
run 'hearth add' "$(at 4 10.0.0.4)"
is_well 10.0.0.4 4

switch_off 2 TERM
printf '%s\n' 'address flush dev eth0' 'address add 10.0.0.12/24 dev eth0' | ip -n web2 -batch -
boot 2 10.0.0.12 http://10.0.0.1:9311
eventually prints 'web2:9311 up' hearth status --router 10.0.0.12:9311
run 'hearth replace' "$(at 2 10.0.0.12)"
is_well 10.0.0.12 4

run 'hearth promote' "$(at 2 10.0.0.12)"
run 'hearth remove web1' "$(at 2 10.0.0.12)"
switch_off 1 TERM
is_well 10.0.0.12 3

switch_off 3 KILL
run '--lost-router' "$(at 2 10.0.0.12)"
is_well 10.0.0.12 2
has_keys 10.0.0.4:11311
