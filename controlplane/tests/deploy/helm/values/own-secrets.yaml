global:
  image: registry.example/weft:0.1.0
  gossipEncryption: {secretName: join, secretKey: secret}
  tls:
    caCert: {secretName: ca}
    caKey: {secretName: ca}
    serverAdditionalDNSSANs: [weft.example]
    serverAdditionalIPSANs: [192.0.2.1]
  acls: {bootstrapToken: {secretName: management}}
server:
  replicas: 5
  nodeSelector: {disk: ssd}
  annotations: |
    example.com/team: platform
  extraVolumes: [{type: secret, name: seal, load: true}, {type: configMap, name: scripts}]
