# shellcheck shell=bash
# shellcheck source=tests/recipes/machines.sh
. "$ROOT/tests/recipes/machines.sh"
needs groupadd
elsewhere 'scp hearth' tests/containers/install.py

# The same without systemd.
hearth token --new
prints '^hearth 640 $' stat -c '%G %a' /etc/hearth/admin-token
options=$(block 'hearth init' | sed -n 's,^.* \./hearth install ,,p' | sort -u)
# shellcheck disable=SC2086 # These are several words.
for number in 1 2 3; do on $number hearth serve $options >>"$WORK/output.web$number" 2>&1 & done
on 1 hearth init
shares_keys 11211
prints 'usable capacity 1.50? GiB' on 3 hearth status
prints '<html' on 2 curl -fsS http://127.0.0.1:9311/
prints 'hearth dashboard' on 2 curl -sS http://10.0.0.1:9311/
prints '<html' on 2 curl -fsSL -b '' "$(on 1 hearth dashboard 2>/dev/null)"

machine 4
options=$(block --no-server | sed 's,^.* \./hearth install ,,')
# shellcheck disable=SC2086 # These are several words.
on 4 hearth serve $options >>"$WORK/output.web4" 2>&1 &
reads_shared() { prints value on 4 nc -N 127.0.0.1 11211 < <(printf 'get shared\r\n'); }
eventually reads_shared
