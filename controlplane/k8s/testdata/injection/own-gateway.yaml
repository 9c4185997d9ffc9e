metadata:
  labels: {weft.internal/gateway: api}
  annotations: {weft.internal/gateway-proxy: weft, weft.internal/gateway-limits: "max-connections=100, header-timeout=5s", consul.hashicorp.com/enable-metrics: "true"}
spec: {serviceAccountName: edge, containers: [{name: weft, image: weft, env: [{name: TZ, value: UTC}]}]}
