{{- include "hearth.defaults" . -}}
{{- if .Values.networkPolicy.enabled }}
{{- $clients := .Values.networkPolicy.clientsFrom }}
{{- if and .Release.IsUpgrade (kindIs "invalid" $clients) }}
{{- /* Earlier charts admitted clients from anywhere. Only a policy that restricts them already is safe to replace. */}}
{{- $installed := lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace (printf "%s-router" .Release.Name) }}
{{- if not (dig "spec" "ingress" (list dict) $installed | first).from }}
{{- fail "set networkPolicy.clientsFrom: the network policy admits only clients of the release's namespace and those of this list, so this upgrade could cut an application off. Use [] for no others, or [{namespaceSelector: {}}] for the pods of all namespaces" }}
{{- end }}
{{- end }}
{{- $clients = prepend ($clients | default list) (dict "podSelector" dict) }}
{{- $routers := list "router" "coordinator" }}
{{- $monitoring := .Values.networkPolicy.monitoringFrom }}
{{- if and .Values.monitoring.podMonitor (not $monitoring) }}
{{- /* The Prometheus operator gives its pods this label. */}}
{{- $isPrometheus := dict "key" "app.kubernetes.io/name" "operator" "In" "values" (list "prometheus" "prometheus-agent") }}
{{- $monitoring = list (dict "namespaceSelector" dict "podSelector" (dict "matchExpressions" (list $isPrometheus))) }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-node
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{ include "hearth.selector" . | nindent 6 }}
      app.kubernetes.io/component: node
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: memcached }]
      from:
        {{- range $routers }}
        - podSelector:
            matchLabels: {{ include "hearth.selector" $ | nindent 14 }}
              app.kubernetes.io/component: {{ . }}
        {{- end }}
    {{- with $monitoring }}
    - ports: [{ port: admin }]
      from: {{ toYaml . | nindent 8 }}
    {{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-router
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{ include "hearth.selector" . | nindent 6 }}
    matchExpressions:
      - { key: app.kubernetes.io/component, operator: In, values: [router, coordinator] }
  policyTypes: [Ingress]
  ingress:
    # Clients of this namespace, and those of networkPolicy.clientsFrom.
    {{- if not .Values.router.tlsOnly }}
    - ports: [{ port: memcached }]
      from: {{ toYaml $clients | nindent 8 }}
    {{- end }}
    {{- if .Values.router.tlsSecret }}
    - ports: [{ port: memcached-tls }]
      from: {{ toYaml $clients | nindent 8 }}
    {{- end }}
    # Other routers and stopping nodes use the admin port.
    - ports: [{ port: admin }]
      from:
        - podSelector:
            matchLabels: {{ include "hearth.selector" . | nindent 14 }}
        {{- with $monitoring }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
