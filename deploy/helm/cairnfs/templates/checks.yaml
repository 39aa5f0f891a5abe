{{/* What values.schema.json cannot say, or cannot say clearly. */}}
{{- $values := .Values }}
{{- if not $values.repair }}
{{- fail "the defaults of this version of the chart are missing: use --reset-then-reuse-values instead of --reuse-values" }}
{{- end }}
{{- if not $values.enabled }}
{{- fail "enabled=false takes effect only in a parent chart: add `condition: cairnfs.enabled` to its dependency" }}
{{- end }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,36}$" .Release.Name) }}
{{- fail "the release's name begins those of services and pods: use a letter, and up to 36 more letters, digits and dashes" }}
{{- end }}
{{- if not $values.image.repository }}
{{- fail "image.repository is not set: build the image with deploy/docker/build.sh, push it, and name it here" }}
{{- end }}

{{- $ways := len (compact (list $values.external.tokenSecret $values.external.tlsSecret $values.external.insecure)) }}
{{- if $values.external.namenodes }}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace (print .Release.Name "-namenode") }}
{{- fail "external.namenodes would end the cluster that this release runs: uninstall the release first, if that is meant" }}
{{- end }}
{{- if ne $ways 1 }}
{{- fail "a cluster outside needs exactly one of external.tokenSecret, external.tlsSecret and external.insecure" }}
{{- end }}
{{- else }}
{{- if $ways }}
{{- fail "external.tokenSecret, external.tlsSecret and external.insecure are for a cluster outside: set external.namenodes, too" }}
{{- end }}
{{- if gt (int $values.replication) (int $values.datanodes.replicas) }}
{{- fail (printf "replication %v needs as many datanodes, but datanodes.replicas is %v" $values.replication $values.datanodes.replicas) }}
{{- end }}
{{- if and $values.storageClass.name $values.csi.enabled (or
  (has $values.storageClass.name (list $values.namenodes.storageClass $values.datanodes.storageClass))
  (and $values.storageClass.default (not (and $values.namenodes.storageClass $values.datanodes.storageClass)))) }}
{{- fail "the cluster would be stored in itself: set namenodes.storageClass and datanodes.storageClass to a class of local volumes" }}
{{- end }}
{{- range $role := list "namenode" "datanode" }}
{{- $wanted := get $values (print $role "s") }}
{{- if and $wanted.shrinkTo (gt (int $wanted.replicas) (int $wanted.shrinkTo)) }}
{{- fail (printf "%ss.shrinkTo is %v, but %ss.replicas is %v: a value that stays would let a later upgrade drop pods unasked; set it to 0, or to the same number" $role $wanted.shrinkTo $role $wanted.replicas) }}
{{- end }}
{{- $present := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" $.Release.Namespace (print $.Release.Name "-" $role)) }}
{{- if and (lt (int $wanted.replicas) (int $present)) (ne (int $wanted.shrinkTo) (int $wanted.replicas)) }}
{{- fail (printf "%ss.replicas would fall from %v to %v: the cluster may need these pods; take them out of it first (docs/kubernetes.md), then set %ss.shrinkTo=%v" $role $present $wanted.replicas $role $wanted.replicas) }}
{{- end }}
{{- end }}
{{- end }}

{{- if $values.csi.enabled }}
{{- $controller := lookup "apps/v1" "Deployment" .Release.Namespace (print .Release.Name "-csi-controller") }}
{{- range $container := dig "spec" "template" "spec" "containers" list $controller }}
{{- range $argument := $container.args }}
{{- $root := trimPrefix "--root=" $argument }}
{{- if and (ne $root $argument) (ne $root $values.csi.root) }}
{{- range (lookup "v1" "PersistentVolume" "" "").items }}
{{- if and (eq (dig "spec" "csi" "driver" "" .) "csi.cairnfs") (eq (dig "spec" "csi" "volumeAttributes" "path" "" .) (printf "%s/%s/data" $root (dig "spec" "csi" "volumeHandle" "" .))) }}
{{- fail (printf "csi.root cannot change: the volume %s is in %s, where the driver would not expand or delete it any more; keep the root" .metadata.name $root) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- if and (not $values.csi.enabled) (lookup "apps/v1" "DaemonSet" .Release.Namespace (print .Release.Name "-csi-node")) }}
{{- range (lookup "v1" "PersistentVolume" "" "").items }}
{{- if eq (dig "spec" "csi" "driver" "" .) "csi.cairnfs" }}
{{- fail (printf "csi.enabled cannot be false: the volume %s needs the driver; delete the volumes first" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}

{{- with $values.csi.sidecars }}
{{- if and $values.csi.enabled (not .registry) (or .provisioner.enabled .resizer.enabled .snapshotter.enabled) }}
{{- fail "csi.sidecars.registry is not set: name the host that has sig-storage/csi-provisioner, such as the registry of the Kubernetes project" }}
{{- end }}
{{- end }}
