{{- if .Values.hdfs.replicas }}
{{- $this := list . "hdfs" }}
apiVersion: v1
kind: Service
metadata:
  {{- include "cairnfs.metadata" $this | nindent 2 }}
spec:
  # Hadoop's clients know each gateway by its name.
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "cairnfs.selector" $this | nindent 4 }}
  ports:
    - {name: rpc, port: 8020}
    - {name: data, port: 9866}
    - {name: http, port: 9870}
---
{{ include "cairnfs.budget" $this }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "cairnfs.metadata" $this | nindent 2 }}
spec:
  serviceName: {{ .Release.Name }}-hdfs
  replicas: {{ .Values.hdfs.replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "cairnfs.selector" $this | nindent 6 }}
  template:
    {{- include "cairnfs.pod" (append $this .Values.hdfs) | nindent 4 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 100
      securityContext: {fsGroup: 999}
      containers:
        - name: hdfs
          args:
            - hdfs
            - --insecure
            - --rpc={{ .Values.listenAddress }}:8020
            - --data={{ .Values.listenAddress }}:9866
            - --http={{ .Values.listenAddress }}:9870
            - --advertise=$(POD).{{ include "cairnfs.domain" $this }}
            - --gateways={{ include "cairnfs.hosts" (list . "hdfs" .Values.hdfs.replicas "") }}
            {{- range .Values.hdfs.args }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: rpc, containerPort: 8020}
            - {name: data, containerPort: 9866}
            - {name: http, containerPort: 9870}
          {{- include "cairnfs.probes" (list "http" "HTTP") | nindent 10 }}
          {{- include "cairnfs.unprivileged" . | nindent 10 }}
          resources: {{ toJson .Values.hdfs.resources }}
          {{- include "cairnfs.client" (list . "") | nindent 10 }}
      {{- include "cairnfs.client.join" (list . "" "client") | nindent 6 }}
{{- end }}
