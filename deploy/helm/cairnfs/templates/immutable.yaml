{{/* Fields that Kubernetes does not let change. It would reject them only after Helm has changed other objects. */}}
{{- $class := .Values.storageClass }}
{{- if and .Release.IsUpgrade .Values.csi.enabled $class.name }}
{{- $present := lookup "storage.k8s.io/v1" "StorageClass" "" $class.name }}
{{- if eq (get $present "provisioner") "csi.cairnfs" }}
{{- range $field := list "reclaimPolicy" "parameters" }}
{{- $before := get $present $field | default dict | toJson }}
{{- if ne $before (get $class $field | default dict | toJson) }}
{{- fail (printf "storageClass.%s cannot change from %s: the field is immutable; run `kubectl delete storageclass %s` and upgrade again. Existing volumes keep working, with the old value" $field $before $class.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- if and .Release.IsUpgrade .Values.csi.enabled (semverCompare "<1.29.0-0" .Capabilities.KubeVersion.Version) }}
{{- with lookup "storage.k8s.io/v1" "CSIDriver" "" "csi.cairnfs" }}
{{- if ne .spec.fsGroupPolicy $.Values.csi.fsGroupPolicy }}
{{- fail (printf "csi.fsGroupPolicy cannot change from %s: the field is immutable before Kubernetes 1.29; keep the value" .spec.fsGroupPolicy) }}
{{- end }}
{{- end }}
{{- end }}

{{- if not .Values.external.namenodes }}
{{- range $role := list "namenode" "datanode" }}
{{- $wanted := get $.Values (print $role "s") }}
{{- $name := print $.Release.Name "-" $role }}
{{- $set := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name }}
{{- range dig "spec" "volumeClaimTemplates" list $set }}
{{- $cause := "the volumes of a StatefulSet are immutable; keep the value, or see \"Correcting values\" in docs/kubernetes.md" }}
{{- $before := .spec.storageClassName | default "" }}
{{- if ne $before ($wanted.storageClass | default "") }}
{{- fail (printf "%ss.storageClass cannot change from %q: %s" $role $before $cause) }}
{{- end }}
{{- $size := .spec.resources.requests.storage }}
{{- if ne (include "cairnfs.bytes" $size) (include "cairnfs.bytes" $wanted.size) }}
{{- fail (printf "%ss.size cannot change from %s: %s" $role $size $cause) }}
{{- end }}
{{- end }}

{{/* A new StatefulSet reuses the PVCs of an earlier one. A bound one may have data, and works in any class. */}}
{{- if and $wanted.storageClass (not $set) }}
{{- range until (int $wanted.replicas) }}
{{- $pvc := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name .) }}
{{- $before := dig "spec" "storageClassName" "" $pvc }}
{{- if and (eq (dig "status" "phase" "" $pvc) "Pending") (ne $before $wanted.storageClass) }}
{{- fail (printf "%ss.storageClass would have no effect: the PVC %s of an earlier installation is Pending with the class %q; delete the Pending PVCs data-%s-* first" $role $pvc.metadata.name $before $name) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
