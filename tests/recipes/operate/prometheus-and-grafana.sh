# shellcheck shell=bash
# shellcheck source=tests/recipes/machines.sh
. "$ROOT/tests/recipes/machines.sh"
needs prometheus
mkdir ops && cp -r "$ROOT/ops/prometheus" ops/
query() { on 1 curl -fsS http://127.0.0.1:9090/api/v1/query --data-urlencode "query=$1"; }

openssl rand -hex 16 >token
for n in 1 2 3; do on $n hearth serve --join 10.0.0.1,10.0.0.2,10.0.0.3 --admin-token token & done
eventually on 1 hearth init --admin-token token
block 'targets:' >ops/prometheus/targets/router.yml
run 'prometheus --config.file' 's/^prometheus/on 1 &/'
eventually prints '"3"' query 'sum(up{job="router"})'
eventually prints '"3"' query 'count(cache_node_items)'
# shellcheck disable=SC2046 # The option and its value are two words.
on 1 hearth run --router 127.0.0.1:11211 --allow-writes --time-scale 10 $(grep -o -- '--prom [0-9.:]*' "$ROOT/docs/$PAGE") >"$WORK/output.run" 2>&1 &
eventually prints '"1"' query 'sum(up{job="loadtest"})'
prints '"0"' query 'count(up{job!="loadtest"} == 0) or vector(0)'
