apiVersion: v2
name: weft
description: A service mesh in one binary, for pods and machines
type: application
version: 0.5.0
appVersion: 0.5.0
# Native sidecars and the hook "sleep" need 1.30.
kubeVersion: ">=1.30.0-0"
annotations:
  licenses: Apache-2.0
