# shellcheck shell=bash
needs systemd-sysusers
private /etc
private /usr
mkdir -p .cargo/bin ops /etc/systemd/system
ln -s "$WORK/bin/hearth" .cargo/bin/
ln -s "$ROOT/ops/systemd" ops/
HOME=$PWD run systemd-sysusers
prints '^hearth ' /usr/bin/hearth --version
prints 'hearth\) groups' id hearth
