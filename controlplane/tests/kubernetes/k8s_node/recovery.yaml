# What the test of restores has besides its pods. The caller "former" loses its intention after the backup.
apiVersion: weft.internal/v1alpha1
kind: ServiceIntentions
metadata: {name: api}
spec:
  destination: {name: api}
  sources:
    - {name: former, action: allow}
    - {name: built-in, action: allow}
    - {name: envoy, action: allow}
    - {name: edge, action: allow}
    - {name: stolen, action: allow}
    - {name: on-node, namespace: nodes, action: allow}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: weft
  listeners: [{name: http, port: 80, protocol: HTTP}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: site}
spec:
  parentRefs: [{name: edge}]
  rules: [{backendRefs: [{name: api, port: 80}]}]
