# Envoy as the sidecar, for the pods that ask for it, in every namespace but one, with the CNI plugin.
global: {image: registry.example/weft:0.1.0, imageEnvoy: registry.example/envoy:v1.40.0}
connectInject:
  default: false
  namespaceSelector: ""
  k8sDenyNamespaces: [monitoring]
  cni: {enabled: true, namespace: kube-system}
  metrics: {defaultEnabled: true}
  sidecarProxy: {program: envoy, resources: {limits: {cpu: 1, memory: 128Mi}}}
  apiGateway: {managedGatewayClass: {serviceType: NodePort, deployment: {defaultInstances: 2}}}
