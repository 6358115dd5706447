# shellcheck shell=bash
# As they stand, the first commands take minutes. So they are simulated here, and most are shortened.
short='s/$/ --dry-run --no-thresholds --time-scale 0.05/'
run builtin:members 's/$/ --dry-run/'
says 'members=true is better'
run builtin:ttl 's/$/ --dry-run --no-thresholds --set load.rate=500 --set workload.keys=2000/'
says 'ttl-jitter=10% is better: most database reads in one second'
run 'lose-node --vary' "$short"
says 'copies=2 is better: extra database reads 0 '

block 'name = "mine"' >mine.toml
run 'run mine.toml' "$short"
says 'members=true is better' 'copies=2 is better'
if has_said 'no effect'; then fail "a setting has no effect"; fi

servers 10.0.0.1:11211 10.0.0.2:11211 10.0.0.3:11211
enter 'hearth router -p 11211 --sharded a=10.0.0.1:11211,b=10.0.0.2:11211 --admin 127.0.0.1:9311 &'
router=$!
start 'hearth run --router'
eventually has_said 'phase steady'
prints OK ask 11211 flush_all
eventually has_said 'hits were lost when.* emptied.*report: '
ls runs/*/report.html
stop $router
# The staging cluster has servers that no other router has used.
for server in 10.0.0.{1,2}; do prints OK ask "$server:11211" flush_all; done

addresses 10.0.0.9
private /etc
mkdir -p /etc/hearth
echo 0123456789abcdef0123456789abcdef >/etc/hearth/admin-token
enter 'hearth router -l 10.0.0.9 --sharded a=10.0.0.1:11211,b=10.0.0.2:11211 --admin 10.0.0.9:9311 --admin-token /etc/hearth/admin-token &'
block 'name = "staging"' >staging.toml
run 'hearth run staging.toml' 's/$/ --time-scale 0.1 --no-thresholds/'
says 'add node c.*remove node c' ' 0 wrong, 0 outdated'
eventually prints 'Pool [a-z]+: 2 servers.*All is well' hearth status --router 10.0.0.9:9311
