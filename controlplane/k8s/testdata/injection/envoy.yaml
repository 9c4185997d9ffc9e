metadata:
  annotations:
    weft.internal/proxy: envoy
    consul.hashicorp.com/transparent-proxy: "False"
    consul.hashicorp.com/envoy-extra-args: --log-level debug
spec: {serviceAccountName: web, containers: [{name: app, readinessProbe: {httpGet: {port: 8080}}}]}
