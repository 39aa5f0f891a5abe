{{- if .Values.csi.enabled }}
{{- $this := list . "csi-node" }}
{{- $csi := .Values.csi }}
{{- $plugin := printf "%s/plugins/csi.cairnfs" $csi.kubeletDir }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "cairnfs.metadata" $this | nindent 2 }}
spec:
  # The new pod takes the mounts over from the old one, so both have to run for a while. For the same reason, they cannot use
  # the node's network, where their ports would clash.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels:
      {{- include "cairnfs.selector" $this | nindent 6 }}
  template:
    {{- include "cairnfs.pod" (append $this $csi.node) | nindent 4 }}
      automountServiceAccountToken: false
      # A pod that is deleted serves its mounts until the next one has them, or for this long.
      terminationGracePeriodSeconds: 3600
      containers:
        - name: mounts
          args:
            - csi
            - mounts
            - --dir={{ $plugin }}/mounts
            - --node=$(NODE)
            - --http={{ .Values.listenAddress }}:7681
          # No probe of liveness: the end of this container is that of all mounts on the node.
          readinessProbe:
            httpGet: {path: /readyz, port: 7681}
            periodSeconds: 2
            timeoutSeconds: 4
          securityContext: {privileged: true, runAsUser: 0, readOnlyRootFilesystem: true}
          resources: {{ toJson $csi.node.resources }}
          {{- include "cairnfs.client" (list . $csi.tag) | nindent 10 }}
            - {name: kubelet, mountPath: {{ $csi.kubeletDir }}, mountPropagation: Bidirectional}
        - name: node
          args:
            - csi
            - node
            - --socket=/csi/csi.sock
            - --kubelet-path={{ $plugin }}/csi.sock
            - --registration={{ $csi.kubeletDir }}/plugins_registry
            - --mounts={{ $plugin }}/mounts
            - --node=$(NODE)
            - --http={{ .Values.listenAddress }}:7680
          {{- include "cairnfs.probes" (list 7680 "HTTP") | nindent 10 }}
          securityContext: {privileged: true, runAsUser: 0, readOnlyRootFilesystem: true}
          resources: {{ toJson $.Values.auxiliaryResources }}
          {{- include "cairnfs.image" (list . $csi.tag) | nindent 10 }}
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            {{- include "cairnfs.names" . | nindent 12 }}
          volumeMounts:
            - {name: kubelet, mountPath: {{ $csi.kubeletDir }}, mountPropagation: Bidirectional}
            - {name: plugin, mountPath: /csi}
      {{- include "cairnfs.client.join" (list . $csi.tag "client") | nindent 6 }}
        - name: kubelet
          hostPath: {path: {{ $csi.kubeletDir }}, type: Directory}
        - name: plugin
          hostPath: {path: {{ $plugin }}, type: DirectoryOrCreate}
{{- end }}
