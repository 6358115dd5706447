{{/*
Adds the default of every missing setting to .Values. Each template includes this first.
`helm upgrade --reuse-values` passes only the values of the installed release, so newer settings are missing.
Templates cannot read values.yaml. They read files/defaults.yaml, which is a link to it.
*/}}
{{- define "hearth.defaults" -}}
{{- $defaults := .Files.Get "files/defaults.yaml" | required "files/defaults.yaml is missing from the chart" | fromYaml }}
{{- /* Every release has these settings. If one is missing, the user set it to null, for example for an autoscaler. */}}
{{- range list $defaults.nodes $defaults.router }}
{{- $_ := unset (unset . "replicas") "cpu" }}
{{- end }}
{{- $_ := unset $defaults.networkPolicy "enabled" }}
{{- include "hearth.addMissing" (list .Values $defaults) }}
{{- end }}

{{/* Takes a list of two maps: values and defaults. Helm's `merge` is not used, because it also replaces false and 0. */}}
{{- define "hearth.addMissing" -}}
{{- $values := first . }}
{{- range $key, $default := last . }}
{{- $value := index $values $key }}
{{- if kindIs "invalid" $value }}
{{- $_ := set $values $key $default }}
{{- else if and (kindIs "map" $value) (kindIs "map" $default) }}
{{- include "hearth.addMissing" (list $value $default) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "hearth.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "hearth.selector" -}}
app.kubernetes.io/name: hearth
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "hearth.labels" -}}
{{ include "hearth.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* Settings of all pods. They run as an unprivileged user. */}}
{{- define "hearth.pod" -}}
automountServiceAccountToken: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{ toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "hearth.container" -}}
image: {{ include "hearth.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* A pod is ready when it accepts clients, and alive while its admin port answers. */}}
{{- define "hearth.probes" -}}
readinessProbe:
  httpGet: { path: /readyz, port: admin }
  periodSeconds: 2
# The limits are generous, because a restart on a busy machine would lose the items of a node.
livenessProbe:
  httpGet: { path: /healthz, port: admin }
  periodSeconds: 10
  timeoutSeconds: 10
  failureThreshold: 6
{{- end }}

{{/* Spreads the pods of a component over different machines, if there are enough. */}}
{{- define "hearth.spread" -}}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{ include "hearth.selector" .root | nindent 8 }}
        app.kubernetes.io/component: {{ .component }}
{{- end }}

{{- define "hearth.coordinator" -}}
{{ .Values.coordinator.etcd | default (printf "http://%s-coordinator:9311" .Release.Name) }}
{{- end }}

{{/* The wildcard address, for HOST:PORT. An IPv6 socket also accepts IPv4 clients. */}}
{{- define "hearth.everywhere" -}}
{{ ternary "[::]" "0.0.0.0" .Values.ipv6 }}
{{- end }}

{{/* Name of the Secret with the admin token. */}}
{{- define "hearth.adminSecret" -}}
{{ .Values.adminSecret | default (printf "%s-admin" .Release.Name) }}
{{- end }}

{{/* The pod waits until the Secret has a token. */}}
{{- define "hearth.tokenVolume" -}}
{ secretName: {{ include "hearth.adminSecret" . }}, defaultMode: 0440, items: [{ key: token, path: token }] }
{{- end }}

{{/* Converts a size such as "1Gi" to MiB, the unit of `-m`. */}}
{{- define "hearth.mebibytes" -}}
{{- if hasSuffix "Gi" . }}{{ mulf (trimSuffix "Gi" . | float64) 1024 | int }}
{{- else if hasSuffix "Mi" . }}{{ trimSuffix "Mi" . | int }}
{{- else }}{{ fail (printf "memory: %s: write it in Mi or Gi, such as 512Mi" .) }}
{{- end }}
{{- end }}
{{- define "hearth.memory" -}}
{{ include "hearth.mebibytes" . | trim }}
{{- end }}

{{/* Memory limit of a node's container. It adds a quarter and 64 MiB for connections and the process itself. */}}
{{- define "hearth.limit" -}}
{{ add (include "hearth.mebibytes" . | trim | int) (div (include "hearth.mebibytes" . | trim | int) 4) 64 }}Mi
{{- end }}

{{/* Client buffers may use half of a router's memory. The rest is for servers, pending deletes and the process itself. */}}
{{- define "hearth.clientMemory" -}}
{{ div (include "hearth.mebibytes" . | trim | int) 2 }}MiB
{{- end }}

{{/* The pod of a router. Arguments: root, component and coordinator. */}}
{{- define "hearth.router" -}}
{{- $values := .root.Values }}
{{- $name := .root.Release.Name }}
metadata:
  labels: {{ include "hearth.labels" .root | nindent 4 }}
    app.kubernetes.io/component: {{ .component }}
spec: {{ include "hearth.pod" .root | replace "automountServiceAccountToken: false" "automountServiceAccountToken: true" | nindent 2 }}
  serviceAccountName: {{ $name }}-router
  {{- include "hearth.spread" . | nindent 2 }}
  {{- with $values.router.nodeSelector }}
  nodeSelector: {{ toYaml . | nindent 4 }}
  {{- end }}
  {{- with $values.router.tolerations }}
  tolerations: {{ toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: router
      {{- include "hearth.container" .root | nindent 6 }}
      args:
        - router
        - {{ include "hearth.everywhere" .root | trimAll "[]" | printf "--listen=%s" | quote }}
        - --config=/etc/hearth-router/router.json
        - {{ include "hearth.everywhere" .root | printf "--admin=%s:9311" | quote }}
        - --admin-token=/etc/hearth/token
        - --admin-host={{ $name }}-coordinator,{{ $name }}-router-admin
        - --coordinator={{ .coordinator }}
        - --cluster={{ .root.Release.Namespace }}-{{ $name }}
        - --state=/var/lib/hearth
        - --zone=k8s+{{ .root.Release.Namespace }}/{{ $name }}-router-admin:9311
        {{- if not (contains "--client-memory" (join " " $values.router.extraArgs)) }}
        - --client-memory={{ include "hearth.clientMemory" $values.router.memory }}
        {{- end }}
        {{- range $values.router.extraArgs }}
        - {{ . | quote }}
        {{- end }}
      ports:
        - { name: memcached, containerPort: 11211 }
        - { name: admin, containerPort: 9311 }
      {{- include "hearth.probes" .root | nindent 6 }}
      lifecycle:
        # New clients arrive until every machine has removed this pod from the Service.
        preStop: { sleep: { seconds: 5 } }
      resources:
        requests: { cpu: {{ $values.router.cpu }}, memory: {{ $values.router.memory }} }
        limits: { memory: {{ $values.router.memory }} }
      volumeMounts:
        - { name: token, mountPath: /etc/hearth, readOnly: true }
        - { name: config, mountPath: /etc/hearth-router, readOnly: true }
        - { name: state, mountPath: /var/lib/hearth }
  volumes:
    - name: token
      secret: {{ include "hearth.tokenVolume" .root }}
    - name: config
      configMap: { name: {{ $name }}-router }
    {{- if ne .component "coordinator" }}
    - name: state
      emptyDir: { sizeLimit: 1Gi }
    {{- end }}
{{- end }}
