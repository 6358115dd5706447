# shellcheck shell=bash
needs root systemd-sysusers
mount -t tmpfs tmpfs /dev/shm
HOME=$PWD XDG_STATE_HOME='' start 'hearth serve'
cache=$!
eventually curl -fsS http://127.0.0.1:9311/readyz
run 'set greeting'
prints '<html' curl -fsS http://127.0.0.1:9311
stop "$cache" INT

private /etc
private /usr
mkdir -p .cargo/bin ops /etc/systemd/system target-machine
ln -s "$WORK/bin/hearth" .cargo/bin/
ln -s "$ROOT/ops/systemd" ops/
ssh() { (cd target-machine && "${@:2}"); }
scp() {
  local target=${!#}
  cp "${@:1:$#-1}" "target-machine/${target#*:}"
}
HOME=$PWD run scp

# The other machine has only what was copied.
rm -r .cargo ops
cd target-machine || exit
sudo() { "$@"; }
run systemd-sysusers
says 'hearth [0-9]+\.[0-9]+'
prints 'hearth\) groups' id hearth
