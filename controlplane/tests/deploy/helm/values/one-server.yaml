# A trial without ACLs and TLS.
global: {image: registry.example/weft:0.1.0, name: mesh, tls: {enabled: false}, acls: {manageSystemACLs: false}}
server: {joinAddress: 192.0.2.7, replicas: 1, awaitRestore: true, snapshotAgent: {enabled: true}, affinity: null, storageClass: local, limits: {recommended: true, requestLimits: {writeRate: 5000, tokenReadRate: -1}}}
connectInject: {replicas: 1, transparentProxy: {defaultEnabled: false}}
dns: {enabled: false}
ui: {enabled: false}
