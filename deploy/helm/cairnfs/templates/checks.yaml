{{/* What values.schema.json cannot say, or cannot say clearly. */}}
{{- $values := .Values }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,36}$" .Release.Name) }}
{{- fail "the release's name begins those of services and pods: use a letter, and up to 36 more letters, digits and dashes" }}
{{- end }}
{{- if not $values.image.repository }}
{{- fail "image.repository is not set: build the image with deploy/docker/build.sh, push it, and name it here" }}
{{- end }}

{{- $ways := len (compact (list $values.external.tokenSecret $values.external.tlsSecret $values.external.insecure)) }}
{{- if $values.external.namenodes }}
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
{{- end }}

{{- with $values.csi.sidecars }}
{{- if and $values.csi.enabled (not .registry) (or .provisioner.enabled .resizer.enabled .snapshotter.enabled) }}
{{- fail "csi.sidecars.registry is not set: name the host that has sig-storage/csi-provisioner, such as the registry of the Kubernetes project" }}
{{- end }}
{{- end }}
