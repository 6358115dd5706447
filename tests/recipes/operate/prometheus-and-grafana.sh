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
start 'hearth run' 's/^hearth/on 1 &/'
eventually prints '"1"' query 'sum(up{job="loadtest"})'
prints '"0"' query 'count(up{job!="loadtest"} == 0) or vector(0)'
