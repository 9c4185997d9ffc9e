metadata:
  labels: {weft.internal/gateway: api}
  annotations: {weft.internal/gateway-proxy: weft, consul.hashicorp.com/enable-metrics: "true"}
spec: {serviceAccountName: edge, containers: [{name: weft, image: weft, env: [{name: TZ, value: UTC}]}]}
