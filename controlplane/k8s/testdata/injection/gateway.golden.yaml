warnings: []
metadata:
  annotations:
    consul.hashicorp.com/connect-inject: "true"
    consul.hashicorp.com/connect-service: mesh-gateway
    consul.hashicorp.com/consul-envoy-proxy-concurrency: "2"
    consul.hashicorp.com/enable-metrics: "false"
    consul.hashicorp.com/gateway-wan-address-source: NodeIP
    consul.hashicorp.com/gateway-wan-port: "443"
    consul.hashicorp.com/prometheus-scrape-port: "20200"
    consul.hashicorp.com/sidecar-proxy-cpu-request: 10m
    consul.hashicorp.com/sidecar-proxy-memory-request: 32Mi
    consul.hashicorp.com/transparent-proxy: "true"
    consul.hashicorp.com/transparent-proxy-overwrite-probes: "true"
    weft.internal/ipv6: "true"
    weft.internal/proxy: weft
    weft.internal/spare-ports: "true"
  labels:
    weft.internal/gateway: mesh
    weft.internal/injected: "true"
spec:
  serviceAccountName: mesh-gateway
  containers:
  - name: envoy
    image: envoy
    command:
    - envoy
    args:
    - --config-path
    - /weft/bootstrap.json
    - --disable-hot-restart
    - --drain-time-s
    - "1"
    - --drain-strategy
    - immediate
    - --concurrency
    - "2"
    securityContext:
      runAsUser: 5995
      runAsGroup: 5995
      runAsNonRoot: true
      readOnlyRootFilesystem: true
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      seccompProfile:
        type: RuntimeDefault
    volumeMounts:
    - name: weft
      mountPath: /weft
    readinessProbe:
      tcpSocket:
        port: 8443
      periodSeconds: 2
  securityContext:
    sysctls:
    - name: net.ipv4.ip_unprivileged_port_start
      value: "0"
  initContainers:
  - name: weft-login
    image: registry.example/weft:0.1.0
    command:
    - weft
    args:
    - k8s
    - login
    - --controller
    - https://weft-controller.weft.svc
    - --bearer-token-file
    - /weft-account/token
    - --dir
    - /weft
    - --envoy
    terminationMessagePolicy: FallbackToLogsOnError
    securityContext:
      runAsUser: 5995
      runAsGroup: 5995
      runAsNonRoot: true
      readOnlyRootFilesystem: true
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      seccompProfile:
        type: RuntimeDefault
    env:
    - name: POD_NAME
      valueFrom:
        fieldRef:
          fieldPath: metadata.name
    - name: POD_NAMESPACE
      valueFrom:
        fieldRef:
          fieldPath: metadata.namespace
    - name: NODE_NAME
      valueFrom:
        fieldRef:
          fieldPath: spec.nodeName
    - name: CONNECT_PROXY_ID
      value: $(POD_NAMESPACE).$(POD_NAME)_proxy
    - name: CONNECT_NODE_NAME
      value: k8s-node-$(NODE_NAME)
    - name: WEFT_HTTP_ADDR
      value: https://weft-api.weft.svc:8501
    - name: WEFT_GRPC_ADDR
      value: https://weft-api.weft.svc:8503
    - name: WEFT_HTTP_TOKEN_FILE
      value: /weft/token
    - name: WEFT_CACERT
      value: /weft/ca.pem
    - name: WEFT_TLS_SERVER_NAME
      value: server.dc1.consul
    - name: WEFT_CONTROLLER_CA
      value: CA
    resources:
      limits:
        memory: 150Mi
      requests:
        cpu: 10m
        memory: 25Mi
    volumeMounts:
    - name: weft
      mountPath: /weft
    - name: weft-account
      mountPath: /weft-account
  volumes:
  - name: weft
    emptyDir:
      medium: Memory
  - name: weft-account
    projected:
      sources:
      - serviceAccountToken:
          audience: weft
          expirationSeconds: 600
          path: token
instances:
- Service: mesh-gateway
  Address: "10.1.0.1"
  Tags: []
  Meta:
    k8s-namespace: shop
    pod-name: a
    pod-uid: ""
    external-source: kubernetes
    weft-k8s-digest: 860846a908acee50
  Kind: mesh-gateway
  Port: 8443
  TaggedAddresses:
    wan:
      Address: "10.0.0.1"
      Port: 443
  ID: shop.a_proxy
