# The values have the names of Consul's chart. A key that this file does not have is refused.
# As there, "-" means the value of global.enabled, and a value marked "YAML" may be a map, a list, or a text with YAML.

global:
  enabled: true
  # The prefix of the names of all objects. By default the name of the release, with "-weft" unless it contains "weft".
  name: null
  # The image of weft, which "make image" builds. Required.
  image: null
  imageEnvoy: envoyproxy/envoy:v1.40.0
  imagePullPolicy: null
  # For the pods of the chart. Pods with a sidecar need the same Secrets in their own namespaces.
  imagePullSecrets: []
  datacenter: dc1
  # Tells this Kubernetes cluster from others in the datacenter. It begins the names of its nodes in the catalog.
  clusterName: k8s
  # The domain of weft's DNS.
  domain: consul
  logLevel: info
  # The join secret of the agents. Without secretName, the controller generates it.
  gossipEncryption:
    autoGenerate: true
    secretName: null
    secretKey: key
  # TLS for the REST API and xDS. Agents always use TLS among themselves.
  tls:
    enabled: true
    # Your own CA instead of a generated one. With its key, the controller issues and renews the certificates.
    caCert:
      secretName: null
      secretKey: tls.crt
    caKey:
      secretName: null
      secretKey: tls.key
    serverAdditionalDNSSANs: []
    serverAdditionalIPSANs: []
  acls:
    # Turns ACLs on, with the default policy "deny". A new installation still allows calls without an intention and in
    # plain text: see connectInject.allowByDefault and allowPlainText.
    manageSystemACLs: true
    # A management token instead of a generated one. Required with external servers, and in a secondary datacenter.
    bootstrapToken:
      secretName: null
      secretKey: token
  # Makes the servers a secondary datacenter, with a token of "weft datacenter token".
  federation:
    joinToken:
      secretName: null
      secretKey: token

server:
  enabled: "-"
  replicas: 3
  # By default, replicas.
  bootstrapExpect: null
  storage: 10Gi
  storageClass: null
  # A Secret with tls.crt and tls.key for server.<datacenter>.consul, instead of a certificate from the controller.
  serverCert:
    secretName: null
  # Opens the ports for agents (8300), REST and xDS on the nodes, and advertises the addresses of the nodes, so that
  # machines and other datacenters reach servers whose pods they cannot reach.
  exposeGossipAndRPCPorts: false
  # More configuration of the agent, as JSON.
  extraConfig: "{}"
  # Secrets and ConfigMaps, mounted at /consul/userconfig/NAME: [{type: secret, name: NAME, load: false}]. With load, the
  # agent reads their files as configuration.
  extraVolumes: []
  disruptionBudget:
    enabled: true
  # YAML.
  resources:
    requests: {cpu: 100m, memory: 200Mi}
  # YAML. By default, each server needs a node of its own. null removes this rule.
  affinity: |
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ .Release.Name }}
              app.kubernetes.io/component: server
  # YAML.
  tolerations: null
  nodeSelector: null
  # YAML. It spreads the servers as far as possible also without the affinity.
  topologySpreadConstraints: |
    {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
    - topologyKey: {{ . }}
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          app.kubernetes.io/instance: {{ $.Release.Name }}
          app.kubernetes.io/component: server
    {{- end }}
  annotations: null
  priorityClassName: ""

# Servers outside this cluster. Needs server.enabled: false.
externalServers:
  enabled: false
  # Proxies use the first host when they start, so it should be a name for all servers.
  hosts: []
  # The ports of REST and xDS; without TLS usually 8500 and 8502.
  httpsPort: 8501
  grpcPort: 8503
  # The name in the servers' certificates. By default server.<datacenter>.consul.
  tlsServerName: null

# A client agent on each node, for applications that use Consul's API at the address of their node. Sidecars need none.
client:
  enabled: false
  # The servers to join. By default those of this chart, or externalServers.hosts.
  join: []
  extraConfig: "{}"
  # YAML.
  resources:
    requests: {cpu: 50m, memory: 64Mi}
  affinity: null
  tolerations: null
  nodeSelector: null
  annotations: null
  priorityClassName: ""

# The Service NAME-dns, to which the DNS of the cluster can forward global.domain.
dns:
  enabled: "-"
  clusterIP: null

# The web UI, and the Service NAME-ui.
ui:
  enabled: "-"
  service:
    type: ClusterIP
    annotations: null

# The controller's pods, and what it does for the mesh: sidecars, resources and the Gateway API.
connectInject:
  enabled: true
  replicas: 2
  # YAML. The namespaces in the mesh, as far as the two lists allow them. The namespace of weft always is.
  namespaceSelector: |
    matchLabels:
      weft.internal/inject: enabled
  k8sAllowNamespaces: ["*"]
  k8sDenyNamespaces: []
  # Whether the pods of these namespaces get a sidecar without the annotation connect-inject.
  default: true
  # Whether the appProtocol of each port of a Service counts, and brings no request timeout. null means true in a new
  # installation, and false in one that began with a version without this value.
  standardAppProtocol: null
  # Whether a namespace is refused the service names of others, and settings of the whole mesh. null means true in a new
  # installation, and false in one that began with a version without this value.
  enforceNameOwners: null
  consulNamespaces:
    # Whether the services of a namespace are in the mesh's namespace with its name, instead of "default". The label
    # weft.internal/namespace of a namespace wins. null: as for enforceNameOwners.
    mirroringK8S: null
  # For the next four, null means true in an installation that began with version 0.3 or later.
  # Whether the pods of a mirrored namespace accept callers without a proxy, until "weft k8s require-mtls".
  allowPlainText: null
  # Whether calls to a mirrored namespace need no intention, until "weft k8s default-deny". With the servers of others, null is false.
  allowByDefault: null
  # Whether a port of a Service with a name such as http or grpc-web has that protocol.
  protocolsFromPortNames: null
  # Whether those who may view a namespace can read its services in weft with their kubeconfig, and its editors can tap them.
  # With "helm template", null is false.
  kubeconfigAccess: null
  # The users who may then send reads to the servers through the API server. ACLs decide about each one.
  kubeconfigGroup: system:authenticated
  # Whether the roles admin, edit and view cover weft's resources and the routes of the Gateway API, if owners are enforced.
  aggregateRoles: true
  # With "Ignore", pods start without a sidecar while no controller answers.
  failurePolicy: Fail
  # Only one release in a cluster installs weft's kinds of resources. They stay when it is uninstalled.
  installCRDs: true
  transparentProxy:
    defaultEnabled: true
    defaultOverwriteProbes: true
  # A CNI plugin redirects the connections of new pods, which then need no privileges.
  cni:
    enabled: false
    # The namespace of the DaemonSet, which needs the Pod Security level "privileged". By default that of weft.
    namespace: null
    # The directories of a node with the plugins, the network configuration, and the network namespaces of pods.
    cniBinDir: /opt/cni/bin
    cniNetDir: /etc/cni/net.d
    cniNetnsDir: /run/netns
    # YAML.
    resources:
      requests: {cpu: 10m, memory: 32Mi}
    tolerations: [{operator: Exists}]
    nodeSelector: "kubernetes.io/os: linux"
    priorityClassName: ""
  metrics:
    defaultEnabled: false
    defaultPrometheusScrapePort: 20200
    # Whether the address in the annotations prometheus.io/… also has the metrics of the proxy. null: as for allowPlainText.
    defaultEnableMerging: null
  sidecarProxy:
    # weft or envoy.
    program: weft
    concurrency: 2
    resources:
      requests: {cpu: 10m, memory: 32Mi}
      limits: {cpu: null, memory: null}
  initContainer:
    # YAML.
    resources:
      requests: {cpu: 10m, memory: 25Mi}
      limits: {memory: 150Mi}
  apiGateway:
    # Whether the controller runs Gateways. Only then it may read Secrets and write Deployments in all namespaces.
    enabled: true
    # The GatewayClass "weft", and the pods of all Gateways.
    managedGatewayClass:
      enabled: true
      # The proxy of this class: weft or envoy. null means weft in an installation that began with version 0.3 or later.
      program: null
      serviceType: LoadBalancer
      deployment:
        defaultInstances: 1
      # YAML.
      resources:
        requests: {cpu: 100m, memory: 100Mi}
  # YAML.
  resources:
    requests: {cpu: 50m, memory: 100Mi}
  # YAML.
  affinity: |
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels:
                app.kubernetes.io/instance: {{ .Release.Name }}
                app.kubernetes.io/component: controller
  # YAML. The pods of each revision go to different nodes, as far as there are any.
  topologySpreadConstraints: |
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
      nodeTaintsPolicy: Honor
      matchLabelKeys: [pod-template-hash]
      labelSelector:
        matchLabels:
          app.kubernetes.io/instance: {{ .Release.Name }}
          app.kubernetes.io/component: controller
  # YAML. Without these, the pod of a lost node is replaced after five minutes.
  tolerations:
    - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 15}
    - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 15}
  nodeSelector: null
  annotations: null
  priorityClassName: ""

# The nodes run the proxies for the pods of the namespaces with the label weft.internal/inject=node. This turns on
# connectInject.cni, whose agents then are privileged.
nodeProxy:
  enabled: false
  # The limits of each pod's proxy, which Kubernetes does not count.
  millicores: 1000
  mebibytes: 256
  # A directory of the node that is empty after a restart.
  stateDir: /run/weft-proxies

syncCatalog:
  enabled: false
  toConsul: true
  toK8S: true
  # Whether Services without the annotation service-sync are copied to the catalog.
  default: true
  k8sAllowNamespaces: ["*"]
  k8sDenyNamespaces: [kube-system, kube-public]
  syncClusterIPServices: true
  # ExternalOnly, ExternalFirst or InternalOnly.
  nodePortSyncType: ExternalFirst
  addK8SNamespaceSuffix: true
  consulPrefix: ""
  k8sPrefix: ""
  k8sTag: k8s
  # The namespace of the Services that are copied from the catalog. By default that of weft.
  k8sWriteNamespace: null

meshGateway:
  enabled: false
  # weft or envoy. null means weft in an installation that began with version 0.3 or later.
  program: null
  replicas: 1
  consulServiceName: mesh-gateway
  containerPort: 8443
  # Where other datacenters reach the gateways.
  wanAddress:
    # Service, NodeIP or Static.
    source: Service
    static: ""
    # For NodeIP and Static.
    port: 443
  service:
    type: LoadBalancer
    port: 443
    nodePort: null
    annotations: null
  # YAML.
  resources:
    requests: {cpu: 100m, memory: 100Mi}
  affinity: null
  tolerations: null
  nodeSelector: null
  annotations: null
  priorityClassName: ""
