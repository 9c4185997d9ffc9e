global:
  image: registry.example/weft:0.1.0
  enabled: false
  clusterName: shop
  tls: {caCert: {secretName: servers-ca, secretKey: ca.pem}}
  acls: {bootstrapToken: {secretName: management}}
externalServers: {enabled: true, hosts: [weft.example, "fd00::1"], tlsServerName: weft.example}
