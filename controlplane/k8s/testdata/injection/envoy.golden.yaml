warnings: []
metadata:
  annotations:
    consul.hashicorp.com/connect-inject: "true"
    consul.hashicorp.com/connect-service: web
    consul.hashicorp.com/consul-envoy-proxy-concurrency: "2"
    consul.hashicorp.com/enable-metrics: "false"
    consul.hashicorp.com/envoy-extra-args: --log-level debug
    consul.hashicorp.com/prometheus-scrape-port: "20200"
    consul.hashicorp.com/sidecar-proxy-cpu-request: 10m
    consul.hashicorp.com/sidecar-proxy-memory-request: 32Mi
    consul.hashicorp.com/transparent-proxy: "False"
    consul.hashicorp.com/transparent-proxy-overwrite-probes: "true"
    weft.internal/ipv6: "true"
    weft.internal/proxy: envoy
    weft.internal/spare-ports: "true"
  labels:
    weft.internal/injected: "true"
spec:
  serviceAccountName: web
  containers:
  - name: app
    readinessProbe:
      httpGet:
        port: 8080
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
  - name: weft-proxy
    image: envoyproxy/envoy:v1.40.0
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
    - --log-level
    - debug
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
    volumeMounts:
    - name: weft
      mountPath: /weft
    restartPolicy: Always
    startupProbe:
      httpGet:
        path: /ready
        port: 20600
      periodSeconds: 1
      timeoutSeconds: 3
      failureThreshold: 300
    readinessProbe:
      httpGet:
        path: /ready
        port: 20600
      periodSeconds: 5
      timeoutSeconds: 3
      failureThreshold: 3
    resources:
      requests:
        cpu: 10m
        memory: 32Mi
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
- Service: web
  Address: "10.1.0.1"
  Tags: []
  Meta:
    k8s-namespace: shop
    pod-name: a
    pod-uid: ""
    external-source: kubernetes
    weft-k8s-digest: b1e2179faec67bbd
  Port: 0
  ID: shop.a
- Service: web-sidecar-proxy
  Address: "10.1.0.1"
  Tags:
  - k8s_dc1
  - k8s__ec205b9b21372e078fd4
  Meta:
    k8s-namespace: shop
    pod-name: a
    pod-uid: ""
    weft-outbound-only: "true"
    external-source: kubernetes
    weft-k8s-digest: aaf89015944d287b
  Port: 20000
  Kind: connect-proxy
  Proxy:
    DestinationServiceName: web
    DestinationServiceID: shop.a
    LocalServiceAddress: "127.0.0.1"
    LocalServicePort: 19999
    Mode: direct
    TransparentProxy:
      DialedDirectly: false
    Upstreams: []
    Expose:
      Paths:
      - ListenerPort: 20600
        Path: /ready
        LocalPathPort: 19000
        Protocol: http
        ParsedFromCheck: false
  ID: shop.a_proxy
