warnings:
- "weft ignores the annotation config.linkerd.io/skip-outbound-ports: write consul.hashicorp.com/transparent-proxy-exclude-outbound-ports"
- >-
  weft ignores the annotation consul.hashicorp.com/service-tag (did you mean
  consul.hashicorp.com/service-tags?)
metadata:
  annotations:
    config.linkerd.io/skip-outbound-ports: "25"
    consul.hashicorp.com/connect-inject: "true"
    consul.hashicorp.com/connect-service: web
    consul.hashicorp.com/connect-service-upstreams: db:5432, cache:6379:dc2, grpc.port.api.svc.partner.peer:5001
    consul.hashicorp.com/consul-envoy-proxy-concurrency: "2"
    consul.hashicorp.com/enable-metrics: "true"
    consul.hashicorp.com/prometheus-scrape-port: "20200"
    consul.hashicorp.com/service-meta-version: v1
    consul.hashicorp.com/service-tag: misspelt
    consul.hashicorp.com/service-tags: a\,b, c
    consul.hashicorp.com/sidecar-proxy-cpu-request: 10m
    consul.hashicorp.com/sidecar-proxy-memory-limit: 64Mi
    consul.hashicorp.com/sidecar-proxy-memory-request: 32Mi
    consul.hashicorp.com/transparent-proxy: "true"
    consul.hashicorp.com/transparent-proxy-exclude-inbound-ports: debug
    consul.hashicorp.com/transparent-proxy-exclude-outbound-cidrs: 10.0.0.0/8
    consul.hashicorp.com/transparent-proxy-overwrite-probes: "true"
    prometheus.io/path: /stats/prometheus
    prometheus.io/port: "20200"
    prometheus.io/scrape: "true"
    weft.internal/exposed-paths: "[{\"ListenerPort\":20302,\"Path\":\"/grpc.health.v1.Health/Check\",\"LocalPathPort\":9000,\"Protocol\":\"http2\",\"ParsedFromCheck\":false}]"
    weft.internal/ipv6: "true"
    weft.internal/proxy: weft
    weft.internal/spare-ports: "true"
  labels:
    weft.internal/injected: "true"
spec:
  serviceAccountName: web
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
  - name: weft-redirect
    image: registry.example/weft:0.1.0
    command:
    - weft
    args:
    - connect
    - redirect-traffic
    - --proxy-uid
    - "5995"
    - --ipv6
    - --proxy-inbound-port
    - "20000"
    - --inbound-port
    - 6060:20001
    - --exclude-inbound-port
    - "20600"
    - --exclude-inbound-port
    - "20200"
    - --exclude-inbound-port
    - "20302"
    - --exclude-inbound-port
    - "6060"
    - --exclude-inbound-port
    - "20301"
    - --exclude-inbound-port
    - "20401"
    - --exclude-inbound-port
    - >-
      20002,20003,20004,20005,20006,20007,20008,20009,20010,20011,20012,20013,20014,20015,20016,20017,20018,20019,20020,20021,20022,20023,20024,20025,20026,20027,20028,20029,20030,20031
    - --exclude-outbound-cidr
    - 10.0.0.0/8
    terminationMessagePolicy: FallbackToLogsOnError
    securityContext:
      runAsUser: 0
      runAsGroup: 0
      runAsNonRoot: false
      readOnlyRootFilesystem: true
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
        add:
        - NET_ADMIN
      seccompProfile:
        type: RuntimeDefault
    resources:
      limits:
        memory: 150Mi
      requests:
        cpu: 10m
        memory: 25Mi
  - name: weft-proxy
    image: registry.example/weft:0.1.0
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
    - name: WEFT_PROBES
      value: "[{\"listenerPort\":20301,\"scheme\":\"tcp\",\"port\":8080,\"path\":\"/\"},{\"listenerPort\":20401,\"scheme\":\"http\",\"port\":8080,\"path\":\"/ready?\\u0024(full)\"}]"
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
      limits:
        memory: 64Mi
  - name: migrate
    env:
    - name: DB_CONNECT_SERVICE_HOST
      value: "127.0.0.1"
    - name: DB_CONNECT_SERVICE_PORT
      value: "5432"
    - name: CACHE_CONNECT_SERVICE_HOST
      value: "127.0.0.1"
    - name: CACHE_CONNECT_SERVICE_PORT
      value: "6379"
    - name: API_CONNECT_SERVICE_HOST
      value: "127.0.0.1"
    - name: API_CONNECT_SERVICE_PORT
      value: "5001"
  containers:
  - name: app
    ports:
    - name: http
      containerPort: 8080
    - name: debug
      containerPort: 6060
    - containerPort: 53
      protocol: UDP
    livenessProbe:
      httpGet:
        path: /
        port: 20301
    readinessProbe:
      httpGet:
        path: /ready?$(full)
        port: 20401
    startupProbe:
      httpGet:
        port: debug
        scheme: HTTPS
    env:
    - name: DB_CONNECT_SERVICE_HOST
      value: "127.0.0.1"
    - name: DB_CONNECT_SERVICE_PORT
      value: "5432"
    - name: CACHE_CONNECT_SERVICE_HOST
      value: "127.0.0.1"
    - name: CACHE_CONNECT_SERVICE_PORT
      value: "6379"
    - name: API_CONNECT_SERVICE_HOST
      value: "127.0.0.1"
    - name: API_CONNECT_SERVICE_PORT
      value: "5001"
  - name: worker
    livenessProbe:
      grpc:
        port: 20302
    readinessProbe:
      exec:
        command:
        - ready
    env:
    - name: DB_CONNECT_SERVICE_HOST
      value: "127.0.0.1"
    - name: DB_CONNECT_SERVICE_PORT
      value: "5432"
    - name: CACHE_CONNECT_SERVICE_HOST
      value: "127.0.0.1"
    - name: CACHE_CONNECT_SERVICE_PORT
      value: "6379"
    - name: API_CONNECT_SERVICE_HOST
      value: "127.0.0.1"
    - name: API_CONNECT_SERVICE_PORT
      value: "5001"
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
  Tags:
  - a,b
  - c
  Meta:
    k8s-namespace: shop
    pod-name: a
    pod-uid: ""
    version: v1
    external-source: kubernetes
    weft-k8s-digest: 8aa8b373e4f4a818
  Ports:
  - Name: http
    Port: 8080
    Default: true
  - Name: debug
    Port: 6060
    Default: false
  ID: shop.a
- Service: web-sidecar-proxy
  Address: "10.1.0.1"
  Tags:
  - a,b
  - c
  - k8s_dc1
  - k8s__ec205b9b21372e078fd4
  - k8s__a947a1f07ac199a8bfbc
  - k8s__1822e18a17db08065dc8
  Meta:
    k8s-namespace: shop
    pod-name: a
    pod-uid: ""
    version: v1
    weft-redirected-ports: 6060,8080
    weft-excluded-ports: "6060"
    weft-udp-ports: "53"
    weft-stable-ports: "true"
    external-source: kubernetes
    weft-k8s-digest: 6ea14c5e11246275
  Ports:
  - Name: http
    Port: 20000
    Default: true
  - Name: debug
    Port: 20001
    Default: false
  Kind: connect-proxy
  Proxy:
    DestinationServiceName: web
    DestinationServiceID: shop.a
    LocalServiceAddress: "127.0.0.1"
    LocalServicePort: 8080
    Mode: transparent
    TransparentProxy:
      DialedDirectly: false
    Upstreams:
    - DestinationType: service
      DestinationName: db
      LocalBindPort: 5432
      MeshGateway: {}
    - DestinationType: service
      DestinationName: cache
      Datacenter: dc2
      LocalBindPort: 6379
      MeshGateway: {}
    - DestinationType: service
      DestinationPeer: partner
      DestinationName: api
      DestinationPort: grpc
      LocalBindPort: 5001
      MeshGateway: {}
    Expose:
      Paths:
      - ListenerPort: 20600
        Path: /ready
        LocalPathPort: 19000
        Protocol: http
        ParsedFromCheck: false
      - ListenerPort: 20200
        Path: /stats/prometheus
        LocalPathPort: 19000
        Protocol: http
        ParsedFromCheck: false
      - ListenerPort: 20302
        Path: /grpc.health.v1.Health/Check
        LocalPathPort: 9000
        Protocol: http2
        ParsedFromCheck: false
  ID: shop.a_proxy
