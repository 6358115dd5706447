# shellcheck shell=bash
# shellcheck source=tests/recipes/chart.sh
. "$ROOT/tests/recipes/chart.sh"
block REGISTRY >production.yml
run 'helm install' '/^helm/!d'
says 'kind: Service metadata:[^:]* name: cache ' 'port: 11211' 'kind: Deployment metadata:[^:]* name: cache-router ' REGISTRY/hearth \
  '--coordinator=kubernetes' '--admin-token=' 'kind: NetworkPolicy' 'metadata.name: shop'

block ignoreDifferences | sed -nE 's/.*kind: (\w+), name: ([a-z-]+),.*/kind: \1 metadata: name: \2 /p' >ignored
mapfile -t ignored <ignored
[ ${#ignored[@]} -eq 3 ]
says "${ignored[@]}"

block podMonitor >monitoring.yml
enter 'helm upgrade cache hearth-VERSION.tgz --reuse-values -f monitoring.yml'
says 'kind: PodMonitor' 'kind: PrometheusRule' grafana_dashboard 'release: kube-prometheus-stack' caches-cache \
  'alert: RequestsFail' 'alert: BackendNearLimit' 'alert: RouterDown'

block sidecar.istio.io >mesh.yml
enter 'helm upgrade cache hearth-VERSION.tgz --reuse-values -f mesh.yml'
says 'sidecar.istio.io/inject[": ]+false' 'linkerd.io/inject[": ]+disabled' 'skip-outbound-ports[": ]+11211,9311'

enter 'helm upgrade cache hearth-VERSION.tgz --reuse-values --set "router.copies=2,nodes.extraArgs={--ttl-jitter=0}"'
says '"copies": ?2' '--ttl-jitter=0'
