metadata:
  annotations:
    consul.hashicorp.com/connect-service-upstreams: "db:5432, cache:6379:dc2, grpc.port.api.svc.partner.peer:5001"
    consul.hashicorp.com/service-tags: 'a\,b, c'
    consul.hashicorp.com/service-meta-version: v1
    consul.hashicorp.com/transparent-proxy-exclude-inbound-ports: debug
    consul.hashicorp.com/transparent-proxy-exclude-outbound-cidrs: 10.0.0.0/8
    consul.hashicorp.com/sidecar-proxy-memory-limit: 64Mi
    consul.hashicorp.com/enable-metrics: "true"
    consul.hashicorp.com/service-tag: misspelt
    config.linkerd.io/skip-outbound-ports: "25"
spec:
  serviceAccountName: web
  initContainers: [{name: migrate}]
  containers:
    - name: app
      ports: [{name: http, containerPort: 8080}, {name: debug, containerPort: 6060}, {containerPort: 53, protocol: UDP}]
      livenessProbe: {tcpSocket: {port: http}}
      readinessProbe: {httpGet: {path: "/ready?$(full)", port: http}}
      startupProbe: {httpGet: {port: debug, scheme: HTTPS}}
    - name: worker
      livenessProbe: {grpc: {port: 9000}}
      readinessProbe: {exec: {command: [ready]}}
