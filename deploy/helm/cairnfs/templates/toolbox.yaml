{{- if .Values.toolbox.enabled }}
{{- $this := list . "toolbox" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "cairnfs.metadata" $this | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "cairnfs.selector" $this | nindent 6 }}
  template:
    {{- include "cairnfs.pod" (append $this .Values.toolbox) | nindent 4 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
        - name: toolbox
          # Each command renews the certificate when that is due.
          command: [sh, -c, "while :; do cairn status > /dev/null; sleep 30; done"]
          # Commands act on files as the user that runs them.
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL], add: [CHOWN, DAC_OVERRIDE, FOWNER]}
          resources: {{ toJson .Values.toolbox.resources }}
          {{- include "cairnfs.client" (list . "") | nindent 10 }}
      {{- include "cairnfs.client.join" (list . "" "admin") | nindent 6 }}
{{- end }}
