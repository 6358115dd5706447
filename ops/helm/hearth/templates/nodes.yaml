{{- include "hearth.defaults" . -}}
{{- $name := printf "%s-node" .Release.Name }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "hearth.labels" . | nindent 4 }}
spec:
  clusterIP: None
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
  replicas: {{ .Values.nodes.replicas }}
  selector:
    matchLabels: {{ include "hearth.selector" . | nindent 6 }}
      app.kubernetes.io/component: node
  # The pods start together. An update replaces them one at a time.
  podManagementPolicy: Parallel
  # A restarted node gets its keys back after 30 s. The update must not stop the next node before that.
  minReadySeconds: 45
  template:
    metadata:
      labels: {{ include "hearth.labels" . | nindent 8 }}
        app.kubernetes.io/component: node
    spec: {{ include "hearth.pod" . | nindent 6 }}
      # preStop returns when the items of this node have been copied to the other nodes.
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
                # The command identifies the node by its pod name, as the routers do.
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
