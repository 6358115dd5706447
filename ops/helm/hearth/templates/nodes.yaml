{{- include "hearth.defaults" . -}}
{{- $name := printf "%s-node" .Release.Name }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Each node keeps its name, and so its keys, wherever it runs.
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
  replicas: {{ .Values.nodes.replicas }}
  selector:
    matchLabels: {{ include "hearth.selector" . | nindent 6 }}
      app.kubernetes.io/component: node
  # They start together; a new version comes to one after the other.
  podManagementPolicy: Parallel
  # A node that was told to leave gets its keys back after 30 s: until then the next one stays.
  minReadySeconds: 45
  template:
    metadata:
      labels: {{ include "hearth.labels" . | nindent 8 }}
        app.kubernetes.io/component: node
    spec: {{ include "hearth.pod" . | nindent 6 }}
      # preStop returns when the other nodes have what this one holds.
      terminationGracePeriodSeconds: {{ add .Values.nodes.handOverSeconds 30 }}
      {{- include "hearth.spread" (dict "root" . "component" "node") | nindent 6 }}
      {{- with .Values.nodes.nodeSelector }}
      nodeSelector: {{ toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodes.tolerations }}
      tolerations: {{ toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: node
          {{- include "hearth.container" . | nindent 10 }}
          args:
            - cache-node
            - {{ ternary "--listen=*" "--listen=0.0.0.0" .Values.ipv6 | quote }}
            - --memory-limit={{ include "hearth.memory" .Values.nodes.memory }}
            - {{ include "hearth.everywhere" . | printf "--admin=%s:9111" | quote }}
            {{- range .Values.nodes.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          ports:
            - { name: memcached, containerPort: 11211 }
            - { name: admin, containerPort: 9111 }
          {{- include "hearth.probes" . | nindent 10 }}
          lifecycle:
            preStop:
              exec:
                # As the routers call it: by the name of its pod.
                command:
                  - /hearth
                  - leave
                  - --router={{ .Release.Name }}-router-admin:9311
                  - --admin-token=/etc/hearth/token
                  - --within={{ .Values.nodes.handOverSeconds }}s
          resources:
            requests: { cpu: {{ .Values.nodes.cpu }}, memory: {{ include "hearth.limit" .Values.nodes.memory }} }
            limits: { memory: {{ include "hearth.limit" .Values.nodes.memory }} }
          volumeMounts:
            - { name: token, mountPath: /etc/hearth, readOnly: true }
      volumes:
        - name: token
          secret: {{ include "hearth.tokenVolume" . }}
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
