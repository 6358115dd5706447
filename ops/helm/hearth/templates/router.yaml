{{- include "hearth.defaults" . -}}
{{- $name := printf "%s-router" .Release.Name }}
{{- $servers := list (printf "k8s+%s/%s-node:11211" .Release.Namespace .Release.Name | quote) }}
{{- if .Values.nodes.persist.enabled }}
{{- /* The routers trust saved items only at the same address, so the nodes are listed by their DNS names. */}}
{{- $servers = list }}
{{- range .Values.nodes.replicas | required "nodes.persist needs a number in nodes.replicas" | int | until }}
{{- $servers = append $servers (printf "%[1]s-node-%[2]d=%[1]s-node-%[2]d.%[1]s-node.%[3]s.svc:11211" $.Release.Name . $.Release.Namespace | quote) }}
{{- end }}
{{- end }}
{{- if and .Values.router.tlsOnly (not .Values.router.tlsSecret) }}{{ fail "router.tlsOnly needs router.tlsSecret" }}{{ end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
data:
  router.json: |
    {
      "pools": {
        {{- with .Values.router.warmFrom }}
        "former": { "servers": {{ toJson . }} },
        {{- end }}
        "main": { "servers": [ {{ join ", " $servers }} ]{{ if .Values.nodes.tlsSecret }}, "security_mech": "tls"{{ end }}{{ if gt (int .Values.router.copies) 1 }}, "copies": {{ int .Values.router.copies }}{{ end }} }
      },
      {{- $route := dict "type" "PoolRoute" "pool" "main" "hash" .Values.router.hash }}
      {{- if .Values.router.replicated }}
      {{- if gt (int .Values.router.copies) 1 }}{{ fail "router.replicated keeps a replica on every node: remove router.copies, or router.replicated" }}{{ end }}
      {{- $route = dict "type" "ReplicatedPoolRoute" "pool" "main" }}
      {{- end }}
      {{- if .Values.router.warmFrom }}
      {{- $former := dict "type" "PoolRoute" "pool" "former" "hash" .Values.router.warmFromHash }}
      {{- $route = dict "type" "WarmUpRoute" "cold" $route "warm" $former "deletes" "both" }}
      {{- end }}
      "route": {{ toJson $route }}
    }
{{- if not .Values.adminSecret }}
{{- $admin := printf "%s-admin" .Release.Name }}
{{- $made := lookup "v1" "Secret" .Release.Namespace $admin }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $admin }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
{{- if eq (dig "type" "" $made) "Opaque" }}
# An earlier version of the chart created this Secret. The type of a Secret cannot be changed.
type: Opaque
data:
  token: {{ $made.data.token }}
{{- else }}
  annotations:
    kubernetes.io/service-account.name: {{ $admin }}
# Kubernetes generates the token and keeps it. A random token from Helm would change whenever Argo CD or Flux renders the chart.
type: kubernetes.io/service-account-token
{{- end }}
---
# The token of this account is the password for the admin ports. The account has no permissions in the cluster.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $admin }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
---
# Routers read the list of nodes from the Kubernetes API, and keep their records there.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
rules:
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [get, list, watch]
  {{- if include "hearth.usesApi" . }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ .Release.Name }}-records, {{ .Release.Name }}-sessions]
    verbs: [get, list, watch, update, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }} }
---
apiVersion: v1
kind: Service
metadata:
  # Clients connect to this Service.
  name: {{ .Release.Name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
  {{- with .Values.router.service.annotations }}
  annotations: {{ toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.router.service.type }}
  {{- if eq .Values.router.service.sessionAffinity "ClientIP" }}
  sessionAffinity: ClientIP
  # The longest time that Kubernetes allows. It counts from a client's last new connection.
  sessionAffinityConfig: { clientIP: { timeoutSeconds: 86400 } }
  {{- end }}
  {{- $choice := toString .Values.router.service.preferOwnZone }}
  {{- if or (eq $choice "true") (and (ne $choice "false") (or .Values.router.replicated (gt (int .Values.router.copies) 1))) }}
  # Kubernetes 1.35 has renamed the value.
  trafficDistribution: {{ semverCompare ">=1.35-0" .Capabilities.KubeVersion.Version | ternary "PreferSameZone" "PreferClose" }}
  {{- end }}
  selector: {{ include "hearth.selector" . | nindent 4 }}
    app.kubernetes.io/component: router
  ports:
    {{- if not .Values.router.tlsOnly }}
    - { name: memcached, port: {{ .Values.router.service.port }}, targetPort: memcached }
    {{- end }}
    {{- if .Values.router.tlsSecret }}
    - { name: memcached-tls, port: {{ .Values.router.service.tlsPort }}, targetPort: memcached-tls }
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-admin
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  selector: {{ include "hearth.selector" . | nindent 4 }}
    app.kubernetes.io/component: router
  ports:
    - { name: admin, port: 9311, targetPort: admin }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  {{ include "hearth.replicas" (list . "Deployment" $name .Values.router.replicas) }}
  selector:
    matchLabels: {{ include "hearth.selector" . | nindent 6 }}
      app.kubernetes.io/component: router
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
  template: {{ include "hearth.router" (dict "root" . "component" "router" "coordinator" (include "hearth.coordinator" .)) | nindent 4 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "hearth.selector" . | nindent 6 }}
      app.kubernetes.io/component: router
