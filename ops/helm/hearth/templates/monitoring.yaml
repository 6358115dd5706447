{{- include "hearth.defaults" . -}}
{{- $cluster := printf "%s-%s" .Release.Namespace .Release.Name }}
{{- if .Values.monitoring.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "hearth.monitoringLabels" . | nindent 4 }}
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
          replacement: {{ $cluster }}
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
  labels: {{ include "hearth.monitoringLabels" . | nindent 4 }}
spec:
  groups:
    # The alerts query the results of the recording rules.
    {{- range $path, $_ := .Files.Glob "files/rules/*.yml" }}
    {{- range ($.Files.Get $path | fromYaml).groups }}
    - name: {{ .name }}-{{ base $path | trimSuffix ".yml" }}
      {{- range .rules }}{{ $_ := set . "expr" (include "hearth.ownSeries" (list $cluster .expr)) }}{{ end }}
      rules: {{ .rules | toYaml | nindent 8 }}
    {{- end }}
    {{- end }}
    - name: site
      rules:
        - record: cluster:backend_capacity:reads_per_second
          expr: vector({{ .Values.monitoring.backendReadsPerSecond }})
          labels: { cluster: {{ $cluster }} }
{{- end }}
{{- if .Values.monitoring.dashboards }}
{{- range $path, $file := .Files.Glob "files/dashboards/*.json" }}
{{- /* Grafana needs another file name, uid and title for the dashboards of each release. A uid has at most 40 characters. */}}
{{- $dashboard := toString $file | mustFromJson }}
{{- $id := printf "%s/%s" $.Release.Namespace $.Release.Name }}
{{- $suffix := sha256sum $id | trunc 12 }}
{{- $_ := set $dashboard "uid" (printf "%s-%s" $dashboard.uid $suffix) }}
{{- range $dashboard.links }}{{ $_ := set . "url" (replace "?" (printf "-%s?" $suffix) .url) }}{{ end }}
{{- $_ := set $dashboard "title" (printf "%s (%s)" $dashboard.title $id) }}
{{- range $dashboard.templating.list }}
{{- if eq .name "cluster" }}{{ $_ := set . "current" (dict "selected" true "text" (list $cluster) "value" (list $cluster)) }}{{ end }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-dashboard-{{ base $path | trimSuffix ".json" }}
  labels: {{ include "hearth.monitoringLabels" $ | nindent 4 }}
    {{- if not (hasKey $.Values.monitoring.labels "grafana_dashboard") }}
    grafana_dashboard: "1"
    {{- end }}
data:
  {{ $dashboard.uid }}.json: {{ toRawJson $dashboard | quote }}
{{- end }}
{{- end }}
