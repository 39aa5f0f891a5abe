apiVersion: v2
name: cairnfs
description: CairnFS, a replicated file system, and its CSI driver
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.26.0-0"
