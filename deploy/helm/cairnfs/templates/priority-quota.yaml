{{- if .Values.priorityQuota }}
# Some clusters, such as GKE, admit these classes only in a namespace that has a quota for them.
apiVersion: v1
kind: ResourceQuota
metadata:
  {{- include "cairnfs.metadata" (list . "critical-pods") | nindent 2 }}
spec:
  # No real limit: the driver has pods on every node, and other pods of the namespace count, too.
  hard: {pods: 1M}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [system-cluster-critical, system-node-critical]}
{{- end }}
