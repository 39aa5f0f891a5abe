{{/* Templates that take a list get the chart's context first, and mostly a component second. */}}

{{- define "cairnfs.selector" -}}
app.kubernetes.io/name: cairnfs
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ index . 1 }}
{{- end }}

{{/* Name and labels of a component's object. */}}
{{- define "cairnfs.metadata" -}}
{{- $top := first . -}}
name: {{ $top.Release.Name }}-{{ index . 1 }}
namespace: {{ $top.Release.Namespace | quote }}
labels:
  {{- include "cairnfs.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ $top.Chart.AppVersion | quote }}
{{- end }}

{{/* What follows the name of a StatefulSet's pod in its host name. */}}
{{- define "cairnfs.domain" -}}
{{- $top := first . -}}
{{ $top.Release.Name }}-{{ index . 1 }}.{{ $top.Release.Namespace }}.svc.{{ $top.Values.clusterDomain }}
{{- end }}

{{/* The host names of a StatefulSet's pods, with commas. Third: their number. Fourth: what follows each. */}}
{{- define "cairnfs.hosts" -}}
{{- $hosts := list }}
{{- range $number := until (int (index . 2)) }}
{{- $hosts = printf "%s-%s-%d.%s%s" (first $).Release.Name (index $ 1) $number (include "cairnfs.domain" $) (index $ 3) | append $hosts }}
{{- end }}
{{- join "," $hosts }}
{{- end }}

{{- define "cairnfs.namenodes" -}}
{{ join "," .Values.external.namenodes | default (include "cairnfs.hosts" (list . "namenode" .Values.namenodes.replicas ":7400")) }}
{{- end }}

{{/* A quantity in whole bytes. The API server changes its spelling: 1.5Gi becomes 1536Mi. */}}
{{- define "cairnfs.bytes" -}}
{{- $number := regexFind "^[0-9.]+" . }}
{{- $units := dict "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 }}
{{- mulf $number (get $units (trimPrefix $number .)) | int64 }}
{{- end }}

{{/* Second: a tag that overrides image.tag, or "". */}}
{{- define "cairnfs.image" -}}
{{- $top := first . -}}
image: {{ printf "%s:%s" $top.Values.image.repository (coalesce (index . 1) $top.Values.image.tag $top.Chart.AppVersion) | quote }}
imagePullPolicy: {{ $top.Values.image.pullPolicy }}
{{- end }}

{{/* A pod's metadata, and the beginning of its spec. Third: the component's values. */}}
{{- define "cairnfs.pod" -}}
{{- $values := (first .).Values }}
{{- $own := index . 2 }}
{{- $selector := include "cairnfs.selector" . | fromYaml }}
{{- $labels := merge dict ($own.podLabels | default dict) ($values.podLabels | default dict) }}
{{- range keys $selector }}
{{- if hasKey $labels . }}
{{- fail (printf "podLabels cannot set %s: the chart selects its pods by it" .) }}
{{- end }}
{{- end }}
{{- $affinity := deepCopy ($own.affinity | default dict) }}
{{- if $own.onePerNode }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $apart := $affinity.podAntiAffinity | default dict }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
{{- $_ := set $affinity "podAntiAffinity" (set $apart $required (append (get $apart $required | default list) $term)) }}
{{- end -}}
metadata:
  labels: {{ merge $labels $selector | toJson }}
  {{- with merge dict ($own.podAnnotations | default dict) ($values.podAnnotations | default dict) }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  enableServiceLinks: false
  nodeSelector: {{ merge (dict "kubernetes.io/os" "linux") ($own.nodeSelector | default dict) | toJson }}
  {{- with $own.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  {{- with $affinity }}
  affinity: {{ toJson . }}
  {{- end }}
  {{- if hasKey $own "topologySpreadConstraints" }}
  topologySpreadConstraints: {{ toJson $own.topologySpreadConstraints }}
  {{- else if $own.replicas }}
  {{- include "cairnfs.spread" . | nindent 2 }}
  {{- end }}
  {{- with $own.tolerations }}
  tolerations: {{ toJson . }}
  {{- end }}
  {{- with $values.dnsConfig }}
  dnsConfig: {{ toJson . }}
  {{- end }}
  {{- with $values.image.pullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ quote . }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* The security context of a container that runs as the image's user. */}}
{{- define "cairnfs.unprivileged" -}}
securityContext:
  runAsNonRoot: true
  runAsUser: 999
  runAsGroup: 999
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* Takes a port and a scheme. A busy process is never taken for dead: only minutes of silence count. */}}
{{- define "cairnfs.probes" -}}
{{- $get := printf "port: %v, scheme: %s" (first .) (last .) -}}
startupProbe:
  httpGet: {path: /healthz, {{ $get }}}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 1800
livenessProbe:
  httpGet: {path: /healthz, {{ $get }}}
  periodSeconds: 20
  timeoutSeconds: 15
  failureThreshold: 9
readinessProbe:
  httpGet: {path: /readyz, {{ $get }}}
  periodSeconds: 5
  timeoutSeconds: 4
{{- end }}

{{- define "cairnfs.names" -}}
- name: POD
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: NODE
  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
{{- end }}

{{- define "cairnfs.spread" -}}
topologySpreadConstraints:
  {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
  - topologyKey: {{ . }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels:
        {{- include "cairnfs.selector" $ | nindent 8 }}
  {{- end }}
{{- end }}

{{- define "cairnfs.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "cairnfs.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "cairnfs.selector" . | nindent 6 }}
{{- end }}

{{/* Binds a component's service account to a role, whose rules have to follow. Third: Role or ClusterRole. */}}
{{- define "cairnfs.role" -}}
{{- $top := first . }}
{{- $kind := index . 2 }}
{{- $account := printf "%s-%s" $top.Release.Name (index . 1) }}
{{- $name := ternary $account (printf "%s:%s" $top.Release.Namespace $account) (eq $kind "Role") }}
{{- $metadata := ternary (dict "name" $name "namespace" $top.Release.Namespace) (dict "name" $name) (eq $kind "Role") -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata: {{ toJson $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ quote $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $account }}, namespace: {{ quote $top.Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata: {{ toJson $metadata }}
{{- end }}

{{/* Drivers and gateways are clients. Each of their pods joins with a key of its own, unless a certificate is given. */}}

{{/* The end of a client's spec, up to the pod's own volumes. Second: as for cairnfs.image. Third: its token, client or admin. */}}
{{- define "cairnfs.client.join" -}}
{{- $top := first . }}
{{- $external := $top.Values.external }}
{{- $joins := not (or $external.tlsSecret $external.insecure) }}
{{- if $joins -}}
initContainers:
  - name: join
    {{- include "cairnfs.image" (initial .) | nindent 4 }}
    args:
      - join
      - --token-file=/token/token
      - --name=$(POD_UID)
      - --dir=/var/lib/cairn
      - --config=/var/lib/cairn/cairn.toml
      - {{ printf "--namenodes=%s" (include "cairnfs.namenodes" $top) | quote }}
    env:
      - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
    {{- include "cairnfs.unprivileged" . | nindent 4 }}
    resources: {{ toJson $top.Values.auxiliaryResources }}
    terminationMessagePolicy: FallbackToLogsOnError
    volumeMounts:
      - {name: state, mountPath: /var/lib/cairn}
      - {name: token, mountPath: /token}
{{ end -}}
volumes:
  {{- if $external.tlsSecret }}
  - name: state
    secret:
      secretName: {{ quote $external.tlsSecret }}
      defaultMode: 288 # 0440
      items:
        {{- range list "ca.pem" "cert.pem" "key.pem" }}
        - {key: {{ . }}, path: user/{{ . }}}
        {{- end }}
  {{- else }}
  - {name: state, emptyDir: {}}
  {{- end }}
  {{- if $joins }}
  # The pod waits until the key is there.
  - name: token
    secret:
      secretName: {{ $external.tokenSecret | default (printf "%s-token-%s" $top.Release.Name (last .)) | quote }}
      items: [{key: token, path: token}]
  {{- end }}
{{- end }}

{{/* What all containers of clients have, up to their own volumes. Second: as for cairnfs.image. */}}
{{- define "cairnfs.client" -}}
{{- $top := first . -}}
{{ include "cairnfs.image" . }}
terminationMessagePolicy: FallbackToLogsOnError
env:
  {{- include "cairnfs.names" . | nindent 2 }}
  - {name: CAIRN_NAMENODES, value: {{ include "cairnfs.namenodes" $top | quote }}}
  {{- if not $top.Values.external.insecure }}
  - {name: CAIRN_TLS, value: /var/lib/cairn/user}
  {{- end }}
volumeMounts:
  - {name: state, mountPath: /var/lib/cairn}
{{- end }}

{{/* What all containers in the pods of namenodes and datanodes have. */}}
{{- define "cairnfs.server" -}}
{{ include "cairnfs.image" (list . "") }}
{{ include "cairnfs.unprivileged" . }}
terminationMessagePolicy: FallbackToLogsOnError
env:
  {{- include "cairnfs.names" . | nindent 2 }}
  - {name: CAIRN_CONFIG, value: /var/lib/cairn/cairn.toml}
volumeMounts:
  - {name: data, mountPath: /var/lib/cairn}
{{- end }}
