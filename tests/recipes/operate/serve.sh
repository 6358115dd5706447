# shellcheck shell=bash
# shellcheck source=tests/recipes/machines.sh
. "$ROOT/tests/recipes/machines.sh"
needs groupadd
copies_token
prints '^hearth 640 $' stat -c '%G %a' /etc/hearth/admin-token

elsewhere 'systemctl enable' tests/containers/units.py
eval "$(block SERVE_FLAGS=)"
# shellcheck disable=SC2086 # These are several words.
for number in 1 2 3; do on $number hearth serve $SERVE_FLAGS >>"$WORK/output.web$number" 2>&1 & done
run 'hearth init' 's/^hearth/on 1 &/'
shares_keys 11211
prints 'usable capacity 1.50? GiB' on 3 hearth status
prints '<html' on 2 curl -fsS http://127.0.0.1:9311/
prints 'hearth dashboard' on 2 curl -sS http://10.0.0.1:9311/
prints '<html' on 2 curl -fsSL -b '' "$(on 1 hearth dashboard 2>/dev/null)"
