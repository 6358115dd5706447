{{- include "hearth.defaults" . -}}
{{- $name := printf "%s-coordinator" .Release.Name }}
{{- if include "hearth.usesApi" . }}
{{- range list "records" "sessions" }}
# The routers write their entries here. Helm leaves those alone in an upgrade.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-{{ . }}
  labels: {{ include "hearth.labels" $ | nindent 4 }}
data:
  about: The routers of Hearth keep their {{ . }} here. Do not edit them.
---
{{- end }}
# In an upgrade from a release with a coordinator's pod, its routers still ask for this name. The new routers answer them.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A new router gets ready only after the old ones have reached it.
  publishNotReadyAddresses: true
  selector: {{ include "hearth.selector" . | nindent 4 }}
    hearth/records: kubernetes
  ports:
    - { name: admin, port: 9311, targetPort: admin }
{{- else if not .Values.coordinator.etcd }}
# The coordinator is a router without clients. It stores the state that the other routers share.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{ include "hearth.selector" . | nindent 4 }}
    app.kubernetes.io/component: coordinator
  ports:
    - { name: admin, port: 9311, targetPort: admin }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: 1
  selector:
    matchLabels: {{ include "hearth.selector" . | nindent 6 }}
      app.kubernetes.io/component: coordinator
  template: {{ include "hearth.router" (dict "root" . "component" "coordinator" "coordinator" "own") | nindent 4 }}
  # The state is useless after the nodes are deleted.
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Delete }
  volumeClaimTemplates:
    - metadata: { name: state }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.coordinator.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.coordinator.storage }} } }
{{- end }}
