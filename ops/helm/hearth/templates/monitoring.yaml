{{- include "hearth.defaults" . -}}
{{- if .Values.monitoring.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{ include "hearth.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      # The rates in the rules need at least two samples per minute.
      interval: {{ .Values.monitoring.interval }}
      relabelings:
        # The dashboards and alerts use these labels.
        - targetLabel: cluster
          replacement: {{ .Release.Namespace }}-{{ .Release.Name }}
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component]
          regex: node
          targetLabel: job
          replacement: cache-node
        - sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_component]
          regex: router|coordinator
          targetLabel: job
          replacement: router
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  groups:
    # The alerts query the results of the recording rules.
    {{- range $path, $_ := .Files.Glob "files/rules/*.yml" }}
    {{- range ($.Files.Get $path | fromYaml).groups }}
    - name: {{ .name }}-{{ base $path | trimSuffix ".yml" }}
      rules: {{ .rules | toYaml | nindent 8 }}
    {{- end }}
    {{- end }}
    - name: site
      rules:
        - record: cluster:backend_capacity:reads_per_second
          expr: vector({{ .Values.monitoring.backendReadsPerSecond }})
          labels: { cluster: {{ .Release.Namespace }}-{{ .Release.Name }} }
{{- end }}
{{- if .Values.monitoring.dashboards }}
{{- range $path, $file := .Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-dashboard-{{ base $path | trimSuffix ".json" }}
  labels: {{ include "hearth.labels" $ | nindent 4 }}
    grafana_dashboard: "1"
data:
  {{ base $path }}: {{ toString $file | quote }}
{{- end }}
{{- end }}
