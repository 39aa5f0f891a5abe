{{- if .Values.s3.replicas }}
{{- $this := list . "s3" }}
apiVersion: v1
kind: Service
metadata:
  {{- include "cairnfs.metadata" $this | nindent 2 }}
spec:
  selector:
    {{- include "cairnfs.selector" $this | nindent 4 }}
  ports:
    - {name: s3, port: 9000}
---
{{ include "cairnfs.budget" $this }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "cairnfs.metadata" $this | nindent 2 }}
spec:
  replicas: {{ .Values.s3.replicas }}
  selector:
    matchLabels:
      {{- include "cairnfs.selector" $this | nindent 6 }}
  template:
    {{- include "cairnfs.pod" (append $this .Values.s3) | nindent 4 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 100
      securityContext: {fsGroup: 999}
      containers:
        - name: s3
          args:
            - s3
            - --listen={{ .Values.listenAddress }}:9000
            - --advertise={{ include "cairnfs.domain" $this }}
            - --http={{ .Values.listenAddress }}:9080
            {{- if .Values.s3.httpsSecret }}
            - --https=/https
            {{- end }}
            {{- range .Values.s3.args }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: s3, containerPort: 9000}
            - {name: metrics, containerPort: 9080}
          {{- include "cairnfs.probes" (list "metrics" (ternary "HTTP" "HTTPS" .Values.external.insecure)) | nindent 10 }}
          {{- include "cairnfs.unprivileged" . | nindent 10 }}
          resources: {{ toJson .Values.s3.resources }}
          {{- include "cairnfs.client" (list . "") | nindent 10 }}
            {{- if .Values.s3.httpsSecret }}
            - {name: https, mountPath: /https}
            {{- end }}
      {{- include "cairnfs.client.join" (list . "" "client") | nindent 6 }}
        {{- with .Values.s3.httpsSecret }}
        - name: https
          secret:
            secretName: {{ quote . }}
            defaultMode: 288 # 0440
            items: [{key: tls.crt, path: cert.pem}, {key: tls.key, path: key.pem}]
        {{- end }}
{{- end }}
