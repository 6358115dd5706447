# shellcheck shell=bash
# shellcheck source=tests/recipes/chart.sh
. "$ROOT/tests/recipes/chart.sh"
run 'helm install' '/^helm/!d'
says 'kind: Service metadata:[^:]* name: cache ' 'port: 11211' REGISTRY/hearth

block ignoreDifferences | sed -nE 's/.*kind: (\w+), name: ([a-z-]+),.*/kind: \1 metadata: name: \2 /p' >ignored
mapfile -t ignored <ignored
[ ${#ignored[@]} -eq 3 ]
says "${ignored[@]}"

block podMonitor >monitoring.yml
enter 'helm upgrade cache hearth-VERSION.tgz --reuse-values -f monitoring.yml'
says 'kind: PodMonitor' 'kind: PrometheusRule' grafana_dashboard 'release: kube-prometheus-stack' caches-cache

block sidecar.istio.io >mesh.yml
enter 'helm upgrade cache hearth-VERSION.tgz --reuse-values -f mesh.yml'
says 'sidecar.istio.io/inject[": ]+false' 'linkerd.io/inject[": ]+disabled' 'skip-outbound-ports[": ]+11211,9311'
