metadata:
  labels: {weft.internal/gateway: mesh}
  annotations: {consul.hashicorp.com/gateway-wan-address-source: NodeIP, consul.hashicorp.com/gateway-wan-port: "443"}
spec: {serviceAccountName: mesh-gateway, containers: [{name: envoy, image: "envoy "}]}
