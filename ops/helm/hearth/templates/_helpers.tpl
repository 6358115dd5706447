{{/*
Adds the default of every missing setting to .Values. Each template includes this first.
`helm upgrade --reuse-values` passes only the values of the installed release, so newer settings are missing.
Templates cannot read values.yaml. They read files/defaults.yaml, which ops/helm/copy makes of it.
*/}}
{{- define "hearth.defaults" -}}
{{- $defaults := .Files.Get "files/defaults.yaml" | required "files/defaults.yaml is missing from the chart" | fromYaml }}
{{- /* Every release has these settings. If one is missing, the user set it to null, for example for an autoscaler. */}}
{{- range list $defaults.nodes $defaults.router }}
{{- $_ := unset (unset . "replicas") "cpu" }}
{{- end }}
{{- $_ := unset $defaults.networkPolicy "enabled" }}
{{- /* A field that is missing from a security context was set to null too. */}}
{{- range list "podSecurityContext" "securityContext" }}
{{- if hasKey $.Values . }}{{ $_ := unset $defaults . }}{{ end }}
{{- end }}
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
{{ .Values.image.repository }}:{{ .Values.image.tag | default (splitList "+" .Chart.AppVersion | first) }}
{{- end }}

{{- define "hearth.selector" -}}
app.kubernetes.io/name: hearth
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* Flux appends "+DIGEST" to the version. A label cannot contain "+", and a new digest must not replace the pods. */}}
{{- define "hearth.labels" -}}
{{ include "hearth.selector" . }}
app.kubernetes.io/version: {{ include "hearth.versionLabel" .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ include "hearth.versionLabel" (printf "%s-%s" .Chart.Name .Chart.Version) }}
{{- end }}
{{- define "hearth.versionLabel" -}}
{{ splitList "+" . | first | trunc 63 | trimAll "-_." | quote }}
{{- end }}

{{/* The labels of the objects for Prometheus and Grafana. */}}
{{- define "hearth.monitoringLabels" -}}
{{- $labels := dict }}
{{- range $key, $value := .Values.monitoring.labels }}{{ $_ := set $labels $key (toString $value) }}{{ end }}
{{- merge (include "hearth.labels" . | fromYaml) $labels | toYaml }}
{{- end }}

{{/*
Limits a PromQL expression to the series of one release. Takes a list: the label `cluster`, and the expression.
Otherwise each release would record the series of all others again, and raise their alerts.
*/}}
{{- define "hearth.ownSeries" -}}
{{- $metric := `\b(up|(?:memcached|mcrouter|cache_node|router|loadtest)_\w+|[a-z_]+:[\w:]+)\b` }}
{{- regexReplaceAll $metric (last .) (printf `${1}{cluster=%q}` (first .)) | replace `"}{` `",` }}
{{- end }}

{{/* The metadata of a pod. Arguments: root, component, and own, which is .Values.nodes or .Values.router. */}}
{{- define "hearth.podMetadata" -}}
{{- $labels := include "hearth.labels" .root | fromYaml }}
{{- $_ := set $labels "app.kubernetes.io/component" .component }}
{{- if and (eq .component "router") (include "hearth.usesApi" .root) }}
{{- $_ := set $labels "hearth/records" "kubernetes" }}
{{- end -}}
labels:
  {{- range $key, $value := merge $labels .own.podLabels }}
  {{ $key }}: {{ toString $value | quote }}
  {{- end }}
{{- with .own.podAnnotations }}
annotations:
  {{- range $key, $value := . }}
  {{ $key }}: {{ toString $value | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Where and as which user a pod runs. It has the same arguments. */}}
{{- define "hearth.pod" -}}
{{- $selector := dict "matchLabels" (set (include "hearth.selector" .root | fromYaml) "app.kubernetes.io/component" .component) }}
{{- /* Machines are not a second spread constraint, because the scheduler would ignore both on machines without a zone. */}}
{{- $apart := dict "weight" 100 "podAffinityTerm" (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector) }}
{{- $affinity := deepCopy .own.affinity }}
{{- if not (hasKey $affinity "podAntiAffinity") }}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list $apart)) }}
{{- end }}
{{- $zones := dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway" }}
{{- $spread := list }}
{{- range .own.topologySpreadConstraints | default (list $zones) }}
{{- $spread = append $spread (set (deepCopy .) "labelSelector" (.labelSelector | default $selector)) }}
{{- end -}}
automountServiceAccountToken: {{ ne .component "node" }}
securityContext: {{ toJson .root.Values.podSecurityContext }}
affinity: {{ toYaml $affinity | nindent 2 }}
topologySpreadConstraints: {{ toYaml $spread | nindent 2 }}
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets: {{ toYaml . | nindent 2 }}
{{- end }}
{{- with .own.nodeSelector }}
nodeSelector: {{ toYaml . | nindent 2 }}
{{- end }}
{{- with .own.tolerations }}
tolerations: {{ toYaml . | nindent 2 }}
{{- end }}
{{- with .own.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* What all containers have in common. Arguments: root and own. */}}
{{- define "hearth.container" -}}
image: {{ include "hearth.image" .root }}
imagePullPolicy: {{ .root.Values.image.pullPolicy }}
securityContext: {{ toJson .root.Values.securityContext }}
{{- with .own.extraEnv }}
env: {{ toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/*
The line `replicas`. Takes a list: the root, the kind and name of the object, and the setting.
Without a setting, an existing object keeps its number. Kubernetes would reset a removed field to 1.
*/}}
{{- define "hearth.replicas" -}}
{{- $replicas := last . }}
{{- if kindIs "invalid" $replicas }}
{{- $replicas = lookup "apps/v1" (index . 1) (first .).Release.Namespace (index . 2) | dig "spec" "replicas" nil }}
{{- end }}
{{- if kindIs "invalid" $replicas }}# An autoscaler sets the number of replicas.{{ else }}replicas: {{ $replicas }}{{ end }}
{{- end }}

{{/* The volume of a Secret. Takes a list: the name of the volume, that of the Secret, and the keys that the pod may see. */}}
{{- define "hearth.secretVolume" -}}
- name: {{ first . }}
  secret:
    secretName: {{ index . 1 | quote }}
    defaultMode: 0440
    items: [{{ range $n, $key := slice . 2 }}{{ if $n }}, {{ end }}{ key: {{ $key }}, path: {{ $key }} }{{ end }}]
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

{{/* Not empty if the records are in the Kubernetes API. */}}
{{- define "hearth.usesApi" -}}
{{ if not (or .Values.coordinator.etcd .Values.coordinator.pod) }}true{{ end }}
{{- end }}

{{- define "hearth.coordinator" -}}
{{- if include "hearth.usesApi" . }}kubernetes://{{ .Release.Namespace }}/{{ .Release.Name }}
{{- else }}{{ .Values.coordinator.etcd | default (printf "http://%s-coordinator:9311" .Release.Name) }}
{{- end }}
{{- end }}

{{/* The wildcard address, for HOST:PORT. An IPv6 socket also accepts IPv4 clients. */}}
{{- define "hearth.everywhere" -}}
{{ ternary "[::]" "0.0.0.0" .Values.ipv6 }}
{{- end }}

{{/* Name of the Secret with the admin token. */}}
{{- define "hearth.adminSecret" -}}
{{ .Values.adminSecret | default (printf "%s-admin" .Release.Name) }}
{{- end }}

{{/* Converts a size such as "1Gi" to MiB, the unit of `-m`. */}}
{{- define "hearth.mebibytes" -}}
{{- if hasSuffix "Gi" . }}{{ mulf (trimSuffix "Gi" . | float64) 1024 | int }}
{{- else if hasSuffix "Ti" . }}{{ mulf (trimSuffix "Ti" . | float64) 1048576 | int }}
{{- else if hasSuffix "Mi" . }}{{ trimSuffix "Mi" . | int }}
{{- else }}{{ fail (printf "%s: write the size in Mi, Gi or Ti, such as 512Mi" .) }}
{{- end }}
{{- end }}
{{- define "hearth.memory" -}}
{{ include "hearth.mebibytes" . | trim }}
{{- end }}

{{/* Memory limit of a node's container. It adds a quarter and 64 MiB for connections and the process itself. */}}
{{- define "hearth.limit" -}}
{{ add (include "hearth.mebibytes" . | trim | int) (div (include "hearth.mebibytes" . | trim | int) 4) 64 }}Mi
{{- end }}

{{/* Time limit of a hand-over. At the slowest pace, a GiB takes 250 s in small items, and 60 s in those of flash. */}}
{{- define "hearth.handOverSeconds" -}}
{{- if kindIs "invalid" .handOverSeconds }}
{{- $flash := mul (include "hearth.memory" ((.flash).size | default "0Mi")) 60 }}
{{- max 600 (div (add (mul (include "hearth.memory" .memory) 250) $flash) 1024) }}
{{- else }}{{ int .handOverSeconds }}
{{- end }}
{{- end }}

{{/* Client buffers may use half of a router's memory. The rest is for servers, pending deletes and the process itself. */}}
{{- define "hearth.clientMemory" -}}
{{ div (include "hearth.mebibytes" . | trim | int) 2 }}MiB
{{- end }}

{{/* The pod of a router. Arguments: root, component and coordinator. */}}
{{- define "hearth.router" -}}
{{- $values := .root.Values }}
{{- $name := .root.Release.Name }}
{{- $pod := dict "root" .root "component" .component "own" $values.router }}
{{- $routers := printf "k8s+%s/%s-router-admin:9311" .root.Release.Namespace $name }}
{{- $extra := join " " $values.router.extraArgs -}}
metadata: {{ include "hearth.podMetadata" $pod | nindent 2 }}
spec: {{ include "hearth.pod" $pod | nindent 2 }}
  serviceAccountName: {{ $name }}-router
  containers:
    - name: router
      {{- include "hearth.container" $pod | nindent 6 }}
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
        {{- if not (contains "--zone" $extra) }}
        - --zone={{ $routers }}
        {{- end }}
        {{- if include "hearth.usesApi" .root }}
        - --expect-routers={{ $routers }}
        {{- end }}
        {{- if not (contains "--absent-server-timeout" $extra) }}
        - --absent-server-timeout={{ int $values.nodes.absentSeconds }}s
        {{- end }}
        {{- if $values.router.tlsSecret }}
        - --tls-port=11212
        - --tls-cert=/etc/hearth-tls/tls.crt
        - --tls-key=/etc/hearth-tls/tls.key
        {{- end }}
        {{- if $values.router.loginSecret }}
        - --auth-file=/etc/hearth-login/users
        {{- end }}
        {{- if $values.nodes.tlsSecret }}
        - --tls-ca=/etc/hearth-node-tls/ca.crt
        - --tls-server-name={{ $name }}-node
        {{- end }}
        {{- if $values.nodes.loginSecret }}
        - --server-login=/etc/hearth-node-login/users
        {{- end }}
        {{- if not (contains "--client-memory" $extra) }}
        - --client-memory={{ include "hearth.clientMemory" $values.router.memory }}
        {{- end }}
        {{- range $values.router.extraArgs }}
        - {{ . | quote }}
        {{- end }}
      ports:
        - { name: memcached, containerPort: 11211 }
        - { name: admin, containerPort: 9311 }
        {{- if $values.router.tlsSecret }}
        - { name: memcached-tls, containerPort: 11212 }
        {{- end }}
      {{- include "hearth.probes" .root | nindent 6 }}
      lifecycle:
        # New clients arrive until every machine has removed this pod from the Service.
        preStop: { sleep: { seconds: 5 } }
      resources:
        requests: { {{ with $values.router.cpu }}cpu: {{ . }}, {{ end }}memory: {{ $values.router.memory }} }
        limits: { memory: {{ $values.router.memory }} }
      {{- $secrets := list
        (list "tls" $values.router.tlsSecret "tls.crt" "tls.key")
        (list "login" $values.router.loginSecret "users")
        (list "node-tls" $values.nodes.tlsSecret "ca.crt")
        (list "node-login" $values.nodes.loginSecret "users") }}
      volumeMounts:
        - { name: token, mountPath: /etc/hearth, readOnly: true }
        - { name: config, mountPath: /etc/hearth-router, readOnly: true }
        - { name: state, mountPath: /var/lib/hearth }
        {{- range $secrets }}{{ if index . 1 }}
        - { name: {{ first . }}, mountPath: /etc/hearth-{{ first . }}, readOnly: true }
        {{- end }}{{ end }}
        {{- with $values.router.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
  volumes:
    {{- /* The pod waits until the Secret has a token. */}}
    {{- include "hearth.secretVolume" (list "token" (include "hearth.adminSecret" .root) "token") | nindent 4 }}
    - name: config
      configMap: { name: {{ $name }}-router }
    {{- if ne .component "coordinator" }}
    - name: state
      emptyDir: { sizeLimit: 1Gi }
    {{- end }}
    {{- range $secrets }}{{ if index . 1 }}{{ include "hearth.secretVolume" . | nindent 4 }}{{ end }}{{ end }}
    {{- with $values.router.extraVolumes }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}
