# shellcheck shell=bash
needs openssl
start playground
eventually has_said 'http://127.0.0.1:9311.*hearth add'
eventually prints STORED ask 11311 'set ready 0 0 3' yes
prints '<html' curl -fsS http://127.0.0.1:9311/
stop $! INT

private /etc
private /var/lib
# The package makes these.
mkdir -p /etc/hearth /etc/default
getent group hearth >/dev/null || echo hearth:x:61311: >>/etc/group
addresses 10.0.0.1 10.0.0.2 10.0.0.3

# The three machines share one network and one disk here, so each gets its own folders and its own port for clients.
become() { # become NUMBER: writes the files of that machine
  local edit="s/10\.0\.0\.1/10.0.0.$1/g; s,/dev/shm/hearth-cache-node,$PWD/items-$1,; s/lib\/hearth-router/&-$1/; s/11311/1131$1/"
  [ "$1" -eq 1 ] || edit+='; s,--coordinator own,--coordinator http://10.0.0.1:9311,'
  block CACHE_NODE_FLAGS= | sed "$edit" >/etc/default/hearth-cache-node
  block ROUTER_FLAGS= | sed "$edit" >/etc/default/hearth-router
}

start_service() { # start_service NAME: runs the command of the unit, with the options in /etc/default
  # shellcheck source=/dev/null
  . "/etc/default/$1"
  enter "$(sed -n 's,^ExecStart=/usr/bin/,,p' "$ROOT/ops/systemd/$1.service") &"
}

new_token() { install -m 640 -g hearth <(openssl rand -hex 32) /etc/hearth/admin-token; }

new_token
block '"pools"' >/etc/hearth/router.json
for machine in 1 2 3; do
  become $machine
  run '--check-config --strict' '/^systemctl/d'
  start_service hearth-cache-node
  server[machine]=$!
  start_service hearth-router
  router[machine]=$!
done
all_is_well() { eventually prints '3 routers.*3 servers.*All is well' hearth status --router 10.0.0.1:9311; }
all_is_well
run 'hearth status'
store_keys 11311
has_keys 11313

# More memory: the server keeps its items.
stop "${server[3]}"
sed -i 's/-m 1024/-m 2048/' /etc/default/hearth-cache-node
start_service hearth-cache-node
all_is_well
eventually has_keys 11312

# A new token needs no restart, and an added server costs no hit.
new_token
servers 10.0.0.4:11211
enter 'hearth add web4=10.0.0.4:11211 --router 10.0.0.2:9311'
has_keys 11311

# The first machine is gone for good, and the coordinator with it.
stop "${server[1]}" KILL
stop "${router[1]}" KILL
for machine in 2 3; do
  stop "${router[machine]}"
  become $machine
  [ $machine -eq 2 ] && coordinator=own || coordinator=http://10.0.0.2:9311
  sed -i "s,http://10.0.0.1:9311,$coordinator," /etc/default/hearth-router
  start_service hearth-router
done
servers 10.0.0.5:11211
eventually prints '2 routers' hearth status --router 10.0.0.2:9311
enter 'hearth replace web1=10.0.0.5:11211 --yes --router 10.0.0.2:9311'
eventually prints '2 routers.*4 servers.*All is well' hearth status --router 10.0.0.2:9311
store_keys 11312
has_keys 11313
stop_all

# The steps of maintenance need a network for each machine.
unset HEARTH_ROUTER HEARTH_ADMIN_TOKEN_FILE
for number in 1 2 3 4 5; do ip address delete "10.0.0.$number/32" dev lo; done
# shellcheck source=tests/recipes/machines.sh
. "$ROOT/tests/recipes/machines.sh"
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
switch_off 1 TERM
is_well 10.0.0.12 3

switch_off 3 KILL
run '--lost-router' "$(at 2 10.0.0.12)"
is_well 10.0.0.12 2
has_keys 10.0.0.4:11311
