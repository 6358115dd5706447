# shellcheck shell=bash
# Machines for `hearth serve`: webN is a network namespace with the address 10.0.0.N, a host name and a home directory.
private /etc
mkdir -p /run/netns
mount -t tmpfs tmpfs /run/netns
mount -t tmpfs tmpfs /dev/shm
ip link add bridge0 up type bridge

machine() { # machine NUMBER: connects it
  ip netns add "web$1"
  ip link add "cable$1" master bridge0 up type veth peer name eth0 netns "web$1"
  printf '%s\n' 'link set lo up' "address add 10.0.0.$1/24 dev eth0" 'link set eth0 up' | ip -n "web$1" -batch -
}

on() { # on NUMBER COMMAND…
  # shellcheck disable=SC2016 # The inner shell expands them.
  HOME=$PWD/web$1 XDG_STATE_HOME='' nsenter --net="/run/netns/web$1" unshare --uts sh -c 'hostname "$0" && exec "$@"' "web$1" "${@:2}"
}

found_cluster() { # found_cluster WORDS: runs a block with the line for each machine and `hearth init`
  # shellcheck disable=SC2016 # `run` expands it.
  run "$1" 's/^(hearth serve [^#\n]*).*/for n in 1 2 3; do on $n \1 \& done/; s/^hearth init/on 1 &/'
  on 3 hearth status >/dev/null
}

boot_member() { # boot_member NUMBER: starts the manual's line there
  on "$1" hearth serve --join 10.0.0.1,10.0.0.2,10.0.0.3 -m 64 -t 1 >>"$WORK/output.web$1" 2>&1 &
}

three_members() {
  hearth token --new
  for number in 1 2 3; do boot_member $number; done
  eventually on 1 hearth init
  on 1 hearth wait --safe --within 90s >/dev/null 2>&1
}

switch_off() { # switch_off NUMBER SIGNAL
  ip netns pids "web$1" | xargs kill "-$2"
  eventually is_off "$1"
}

is_off() { [ -z "$(ip netns pids "web$1")" ]; }

shares_keys() { # shares_keys PORT: a value that one machine stores is read at another
  prints STORED on 1 nc -N 127.0.0.1 "$1" < <(printf 'set shared 0 0 5\r\nvalue\r\n')
  prints value on 3 nc -N 127.0.0.1 "$1" < <(printf 'get shared\r\n')
}

machine 1
machine 2
machine 3
