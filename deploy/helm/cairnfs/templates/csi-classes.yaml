{{- if .Values.csi.enabled }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.cairnfs
spec:
  attachRequired: false
  fsGroupPolicy: {{ .Values.csi.fsGroupPolicy }}
  volumeLifecycleModes: [Persistent]
{{- with .Values.storageClass }}
{{- if .name }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ quote .name }}
  annotations:
    storageclass.kubernetes.io/is-default-class: {{ quote .default }}
provisioner: csi.cairnfs
allowVolumeExpansion: true
reclaimPolicy: {{ .reclaimPolicy }}
{{- with .parameters }}
parameters: {{ toJson . }}
{{- end }}
{{- with .mountOptions }}
mountOptions: {{ toJson . }}
{{- end }}
{{- if $.Values.csi.sidecars.snapshotter.enabled }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ quote .name }}
driver: csi.cairnfs
deletionPolicy: {{ .reclaimPolicy }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
