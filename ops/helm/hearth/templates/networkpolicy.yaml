{{- include "hearth.defaults" . -}}
{{- if .Values.networkPolicy.enabled }}
{{- $routers := list "router" "coordinator" }}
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
    {{- with .Values.networkPolicy.monitoringFrom }}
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
    - ports: [{ port: memcached }]
    # Other routers and stopping nodes use the admin port.
    - ports: [{ port: admin }]
      from:
        - podSelector:
            matchLabels: {{ include "hearth.selector" . | nindent 14 }}
        {{- with .Values.networkPolicy.monitoringFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
