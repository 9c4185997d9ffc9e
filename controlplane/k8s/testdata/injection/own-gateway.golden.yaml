warnings: []
metadata:
  annotations:
    consul.hashicorp.com/connect-inject: "true"
    consul.hashicorp.com/connect-service: edge
    consul.hashicorp.com/consul-envoy-proxy-concurrency: "2"
    consul.hashicorp.com/enable-metrics: "true"
    consul.hashicorp.com/prometheus-scrape-port: "20200"
    consul.hashicorp.com/sidecar-proxy-cpu-request: 10m
    consul.hashicorp.com/sidecar-proxy-memory-request: 32Mi
    consul.hashicorp.com/transparent-proxy: "true"
    consul.hashicorp.com/transparent-proxy-overwrite-probes: "true"
    prometheus.io/path: /stats/prometheus
    prometheus.io/port: "20200"
    prometheus.io/scrape: "true"
    weft.internal/gateway-limits: max-connections=100, header-timeout=5s
    weft.internal/gateway-proxy: weft
    weft.internal/ipv6: "true"
    weft.internal/proxy: weft
    weft.internal/spare-ports: "true"
  labels:
    weft.internal/gateway: api
    weft.internal/injected: "true"
spec:
  serviceAccountName: edge
  containers:
  - name: weft
    image: weft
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
      value: https://weft-api.weft.svc:8503,https://weft-server.weft.svc:8503
    - name: WEFT_HTTP_TOKEN_FILE
      value: /weft/token
    - name: WEFT_CACERT
      value: /weft/ca.pem
    - name: WEFT_TLS_SERVER_NAME
      value: server.dc1.consul
    - name: TZ
      value: UTC
    command:
    - weft
    args:
    - connect
    - proxy
    - --state-dir
    - /weft/state
    - --admin-bind
    - 127.0.0.1:19000
    - --concurrency
    - "2"
    - --max-connections=100
    - --header-timeout=5s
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
        port: 20600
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
      value: https://weft-api.weft.svc:8503,https://weft-server.weft.svc:8503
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
- Service: edge
  Address: "10.1.0.1"
  Tags: []
  Meta:
    k8s-namespace: shop
    pod-name: a
    pod-uid: ""
    external-source: kubernetes
    weft-k8s-digest: 28167d088dd5c198
  Kind: api-gateway
  Port: 20600
  Proxy:
    Expose:
      Paths:
      - ListenerPort: 20200
        Path: /stats/prometheus
        LocalPathPort: 19000
        Protocol: http
        ParsedFromCheck: false
  ID: shop.a_proxy
