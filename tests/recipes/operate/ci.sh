# shellcheck shell=bash
block 'name = "gate"' >gate.toml
run 'gate.toml --dry-run'
says PASS
code=0
hearth run gate.toml --dry-run --set cluster.router.warm=false >cold || code=$?
[ $code -eq 99 ] || fail "a cold removal ends with $code: $(cat cold)"

# A busy machine may judge no threshold.
run 'gate.toml --out' 's/$/ --time-scale 0.1 --no-thresholds/'
grep -q '<testcase' reports/gate-*/junit.xml
grep -q '^### gate' reports/gate-*/summary.md
ls reports/gate-*/{report.html,run.json}

cp -r reports/gate-* baseline
run 'hearth compare'

block 'name = "shop"' >shop.toml
run 'shop.toml --out' 's/$/ --time-scale 0.1 --no-thresholds/'
hearth check shop.toml
grep -q 'Workload “sessions”' reports/shop-*/summary.md
