{{- include "hearth.defaults" . -}}
{{- if .Values.networkPolicy.enabled }}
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
    # Clients can connect from anywhere.
    {{- if not .Values.router.tlsOnly }}
    - ports: [{ port: memcached }]
    {{- end }}
    {{- if .Values.router.tlsSecret }}
    - ports: [{ port: memcached-tls }]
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
