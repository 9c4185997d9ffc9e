global: {image: registry.example/weft:0.1.0}
connectInject: {enabled: false}
syncCatalog: {enabled: true, k8sAllowNamespaces: [shop], k8sPrefix: vm-, k8sWriteNamespace: machines, addK8SNamespaceSuffix: false}
