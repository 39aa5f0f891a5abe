{{- if .Values.csi.enabled }}
{{- $this := list . "csi-controller" }}
{{- $csi := .Values.csi }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "cairnfs.metadata" $this | nindent 2 }}
spec:
  # Volumes that are in use do not need it.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "cairnfs.selector" $this | nindent 6 }}
  template:
    {{- include "cairnfs.pod" (append $this $csi.controller) | nindent 4 }}
      serviceAccountName: {{ .Release.Name }}-csi-controller
      securityContext: {fsGroup: 999}
      containers:
        - name: controller
          args:
            - csi
            - controller
            - --socket=/csi/csi.sock
            - --root={{ $csi.root }}
            - --http={{ .Values.listenAddress }}:7680
          {{- include "cairnfs.probes" (list 7680 "HTTP") | nindent 10 }}
          {{- include "cairnfs.unprivileged" . | nindent 10 }}
          resources: {{ toJson $csi.controller.resources }}
          {{- include "cairnfs.client" (list . $csi.tag) | nindent 10 }}
            - {name: socket, mountPath: /csi}
        {{- range $name := list "provisioner" "resizer" "snapshotter" }}
        {{- with get $csi.sidecars $name }}
        {{- if .enabled }}
        - name: {{ $name }}
          image: {{ printf "%s/%s" $csi.sidecars.registry .image | quote }}
          args:
            - --csi-address=/csi/csi.sock
            # A pod on a node that is cut off may still run.
            - --leader-election
            # A clone takes time by the number of its files.
            - --timeout=10m
            {{- if eq $name "provisioner" }}
            - --extra-create-metadata
            {{- else if eq $name "resizer" }}
            - --handle-volume-inuse-error=false
            {{- end }}
          {{- include "cairnfs.unprivileged" . | nindent 10 }}
          resources: {{ toJson $.Values.auxiliaryResources }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
        {{- end }}
        {{- end }}
      {{- include "cairnfs.client.join" (list . $csi.tag "client") | nindent 6 }}
        - {name: socket, emptyDir: {}}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "cairnfs.metadata" $this | nindent 2 }}
---
{{ include "cairnfs.role" (append $this "Role") }}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, list, watch, create, update, delete]}
---
{{ include "cairnfs.role" (append $this "ClusterRole") }}
rules:
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
  - {apiGroups: [""], resources: [persistentvolumeclaims/status], verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [list, watch, create, update, patch]}
  - {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses, csinodes, volumeattachments, volumeattributesclasses]
    verbs: [get, list, watch]
  {{- if $csi.sidecars.snapshotter.enabled }}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotclasses], verbs: [get, list, watch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshots], verbs: [get, list, watch, update]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [get, list, watch, update, patch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents/status], verbs: [update, patch]}
  {{- end }}
{{- end }}
