{{- include "hearth.defaults" . -}}
{{- $name := printf "%s-node" .Release.Name }}
{{- $nodes := .Values.nodes }}
{{- $pod := dict "root" . "component" "node" "own" $nodes }}
{{- $secrets := list (list "tls" $nodes.tlsSecret "tls.crt" "tls.key") (list "login" $nodes.loginSecret "users") }}
{{- define "hearth.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .storageClass }}
storageClassName: {{ . }}
{{- end }}
resources: { requests: { storage: {{ .size }} } }
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  clusterIP: None
  {{- if $nodes.persist.enabled }}
  # The routers learn a node's new address while it still loads its items.
  publishNotReadyAddresses: true
  {{- end }}
  # A node keeps its name on any machine, so the same keys are assigned to it.
  selector: {{ include "hearth.selector" . | nindent 4 }}
    app.kubernetes.io/component: node
  ports:
    - { name: memcached, port: 11211, targetPort: memcached }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}
  {{ include "hearth.replicas" (list . "StatefulSet" $name $nodes.replicas) }}
  selector:
    matchLabels: {{ include "hearth.selector" . | nindent 6 }}
      app.kubernetes.io/component: node
  # The pods start together. An update replaces them one at a time.
  podManagementPolicy: Parallel
  # A restarted node gets its keys back after 30 s. The update must not stop the next node before that.
  minReadySeconds: 45
  template:
    metadata: {{ include "hearth.podMetadata" $pod | nindent 6 }}
    spec: {{ include "hearth.pod" $pod | nindent 6 }}
      # This is the time for handing the items over, or for saving them.
      terminationGracePeriodSeconds: {{ add (include "hearth.handOverSeconds" $nodes) 30 }}
      containers:
        - name: node
          {{- include "hearth.container" $pod | nindent 10 }}
          args:
            - cache-node
            - {{ ternary "--listen=*" "--listen=0.0.0.0" .Values.ipv6 | quote }}
            - --memory-limit={{ include "hearth.memory" .Values.nodes.memory }}
            - {{ include "hearth.everywhere" . | printf "--admin=%s:9111" | quote }}
            {{- if $nodes.persist.enabled }}
            - --persist=/var/lib/hearth-items
            {{- end }}
            {{- with $nodes.flash.size }}
            - --flash=/var/lib/hearth-flash:{{ div (mul (include "hearth.memory" .) 9) 10 }}m
            {{- end }}
            {{- if $nodes.tlsSecret }}
            - --enable-ssl
            - --extended=ssl_chain_cert=/etc/hearth-tls/tls.crt,ssl_key=/etc/hearth-tls/tls.key
            {{- end }}
            {{- if $nodes.loginSecret }}
            - --auth-file=/etc/hearth-login/users
            {{- end }}
            {{- range .Values.nodes.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          ports:
            - { name: memcached, containerPort: 11211 }
            - { name: admin, containerPort: 9111 }
          {{- include "hearth.probes" . | nindent 10 }}
          {{- if not $nodes.persist.enabled }}
          lifecycle:
            # The hook returns when the items of this node have migrated to the other nodes.
            preStop:
              exec:
                # The command identifies the node by its pod name, as the routers do.
                command:
                  - /hearth
                  - leave
                  - --router={{ .Release.Name }}-router-admin:9311
                  - --admin-token=/etc/hearth/token
                  - --within={{ include "hearth.handOverSeconds" $nodes }}s
          {{- end }}
          resources:
            requests: { {{ with $nodes.cpu }}cpu: {{ . }}, {{ end }}memory: {{ include "hearth.limit" .Values.nodes.memory }} }
            limits: { memory: {{ include "hearth.limit" .Values.nodes.memory }} }
          volumeMounts:
            - { name: token, mountPath: /etc/hearth, readOnly: true }
            {{- range $secrets }}{{ if index . 1 }}
            - { name: {{ first . }}, mountPath: /etc/hearth-{{ first . }}, readOnly: true }
            {{- end }}{{ end }}
            {{- if $nodes.persist.enabled }}
            - { name: items, mountPath: /var/lib/hearth-items }
            {{- end }}
            {{- if $nodes.flash.size }}
            - { name: flash, mountPath: /var/lib/hearth-flash }
            {{- end }}
            {{- with $nodes.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        {{- include "hearth.secretVolume" (list "token" (include "hearth.adminSecret" .) "token") | nindent 8 }}
        {{- range $secrets }}{{ if index . 1 }}{{ include "hearth.secretVolume" . | nindent 8 }}{{ end }}{{ end }}
        {{- if and $nodes.flash.size (not $nodes.persist.enabled) }}
        # The volume ends with the pod, because a stopping node hands all its items over.
        - name: flash
          {{- if $nodes.flash.storageClass }}
          ephemeral:
            volumeClaimTemplate:
              spec: {{ include "hearth.claim" $nodes.flash | nindent 16 }}
          {{- else }}
          emptyDir: { sizeLimit: {{ $nodes.flash.size }} }
          {{- end }}
        {{- end }}
        {{- with $nodes.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  {{- if $nodes.persist.enabled }}
  # The items of a removed node are outdated.
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Delete, whenScaled: Delete }
  volumeClaimTemplates:
    {{- $size := $nodes.persist.size | default (printf "%dMi" (mul (include "hearth.memory" $nodes.memory) 2)) }}
    - metadata: { name: items }
      spec: {{ include "hearth.claim" (dict "size" $size "storageClass" $nodes.persist.storageClass) | nindent 8 }}
    {{- if $nodes.flash.size }}
    - metadata: { name: flash }
      spec: {{ include "hearth.claim" $nodes.flash | nindent 8 }}
    {{- end }}
  {{- end }}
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
      app.kubernetes.io/component: node
