{{- $sets := list }}
{{- if not .Values.external.namenodes }}
{{- $sets = list (print .Release.Name "-namenode") (print .Release.Name "-datanode") }}
{{- end }}
{{- if .Values.hdfs.replicas }}
{{- $sets = append $sets (print .Release.Name "-hdfs") }}
{{- end }}
{{- if and $sets .Values.repair }}
{{- $this := list . "repair" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "cairnfs.metadata" $this | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "cairnfs.selector" $this | nindent 6 }}
  template:
    {{- include "cairnfs.pod" (append $this .Values.repair) | nindent 4 }}
      serviceAccountName: {{ .Release.Name }}-repair
      containers:
        - name: repair
          {{- include "cairnfs.image" (list . "") | nindent 10 }}
          args:
            - kubernetes
            - repair
            - --stateful-sets={{ join "," $sets }}
          {{- include "cairnfs.unprivileged" . | nindent 10 }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson .Values.repair.resources }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "cairnfs.metadata" $this | nindent 2 }}
---
{{ include "cairnfs.role" (append $this "Role") }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: {{ toJson $sets }}, verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list, delete]}
{{- end }}
