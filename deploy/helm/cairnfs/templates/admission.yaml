{{/* The checks of upgrades in checks.yaml see nothing under `helm template`, so the API server repeats them. */}}
{{- if and .Values.admissionPolicy (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
{{- $name := .Release.Name }}
{{- $policy := printf "%s.%s.cairnfs" $name .Release.Namespace }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "cairnfs.metadata" (list . "layout") | nindent 2 }}
  # Before the objects that it describes.
  annotations: {argocd.argoproj.io/sync-wave: "-1"}
data:
  servers: {{ empty .Values.external.namenodes | quote }}
  root: {{ ternary .Values.csi.root "" .Values.csi.enabled | quote }}
  # Whether Helm could look for volumes itself.
  checked: {{ lookup "v1" "ConfigMap" .Release.Namespace (print $name "-layout") | empty | not | quote }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    objectSelector: {}
    matchPolicy: Equivalent
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        resources: [statefulsets]
        resourceNames: [{{ $name }}-namenode, {{ $name }}-datanode]
        operations: [UPDATE]
        scope: Namespaced
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [configmaps]
        resourceNames: [{{ $name }}-layout]
        operations: [UPDATE]
        scope: Namespaced
  variables:
    - {name: before, expression: dyn(oldObject)}
    - {name: after, expression: dyn(object)}
  validations:
    - expression: >-
        request.kind.kind != 'StatefulSet' || variables.after.spec.replicas >= variables.before.spec.replicas ||
        object.metadata.?annotations[?'csi.cairnfs/shrink-to'].orValue('') == string(variables.after.spec.replicas)
      message: "replicas would fall: the cluster may need these pods; take them out of it first, then set shrinkTo to the new number"
    - expression: >-
        request.kind.kind != 'ConfigMap' || variables.before.data.servers == 'false' || variables.after.data.servers == 'true'
      message: "external.namenodes would end the cluster that this release runs: uninstall the release first, if that is meant"
    - expression: >-
        request.kind.kind != 'ConfigMap' || variables.after.data.checked == 'true' ||
        variables.before.data.root == '' || variables.before.data.root == variables.after.data.root
      message: "csi.root or csi.enabled would change: volumes depend on them; if there are none, delete this ConfigMap first"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
{{- end }}
