# shellcheck shell=bash
needs openssl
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

for words in 'openssl rand' SERVE_FLAGS 'hearth init'; do elsewhere "$words" tests/containers/units.py; done

run 'openssl rand'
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
run 'openssl rand'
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

# shellcheck source=tests/recipes/chart.sh
. "$ROOT/tests/recipes/chart.sh"
block REGISTRY >production.yml
run 'helm install' '/^helm/!d'
says 'kind: Service metadata:[^:]* name: cache ' 'kind: Deployment metadata:[^:]* name: cache-router ' REGISTRY/hearth \
  '--coordinator=kubernetes' '--admin-token=' 'kind: NetworkPolicy' 'kind: PodMonitor' \
  'alert: RequestsFail' 'alert: BackendNearLimit' 'alert: RouterDown'
enter 'helm upgrade cache hearth-VERSION.tgz --reuse-values --set "router.copies=2,nodes.extraArgs={--ttl-jitter=0}"'
says '"copies": ?2' '--ttl-jitter=0'
