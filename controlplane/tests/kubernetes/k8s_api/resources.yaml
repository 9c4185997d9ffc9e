apiVersion: weft.internal/v1alpha1
kind: ServiceRouter
metadata: {name: api}
spec:
  routes:
    - match: {http: {pathPrefix: /v2, header: [{name: x-debug, present: true}]}}
      destination: {serviceSubset: v2, requestTimeout: 5s, numRetries: 2, retryOnStatusCodes: [503]}
---
apiVersion: weft.internal/v1alpha1
kind: ServiceSplitter
metadata: {name: api}
spec:
  splits: [{weight: 99.5, serviceSubset: v1}, {weight: 0.5, serviceSubset: v2}]
---
apiVersion: weft.internal/v1alpha1
kind: ServiceResolver
metadata: {name: api}
spec:
  defaultSubset: v1
  connectTimeout: 2s
  subsets:
    v1: {filter: Service.Meta.version == v1}
    v2: {filter: Service.Meta.version == v2, onlyPassing: true}
  failover:
    v2: {serviceSubset: v1}
  loadBalancer: {policy: ring_hash, hashPolicies: [{sourceIP: true}]}
---
apiVersion: weft.internal/v1alpha1
kind: ServiceDefaults
metadata: {name: api}
spec:
  protocol: http
  upstreamConfig: {defaults: {connectTimeoutMs: 1000, passiveHealthCheck: {interval: 5s, maxFailures: 3}}}
---
apiVersion: weft.internal/v1alpha1
kind: ServiceIntentions
metadata: {name: callers-of-api}
spec:
  destination: {name: api}
  sources:
    - name: web
      permissions: [{action: allow, http: {pathPrefix: /v1, methods: [GET]}}]
    - {name: "*", action: deny}
---
apiVersion: weft.internal/v1alpha1
kind: ProxyDefaults
metadata: {name: global}
spec:
  config: {local_connect_timeout_ms: 2000}
  meshGateway: {mode: local}
---
apiVersion: weft.internal/v1alpha1
kind: Mesh
metadata: {name: mesh}
spec:
  transparentProxy: {meshDestinationsOnly: true}
  tls: {incoming: {tlsMinVersion: TLSv1_3}}
---
apiVersion: weft.internal/v1alpha1
kind: IngressGateway
metadata: {name: front}
spec:
  listeners: [{port: 8080, protocol: http, services: [{name: api, hosts: [api.example]}]}]
---
apiVersion: weft.internal/v1alpha1
kind: TerminatingGateway
metadata: {name: egress}
spec:
  services: [{name: billing, caFile: /etc/ssl/ca.pem, sni: billing.example}]
---
apiVersion: weft.internal/v1alpha1
kind: ExportedServices
metadata: {name: default}
spec:
  services: [{name: api, consumers: [{peer: partner}]}]
---
apiVersion: weft.internal/v1alpha1
kind: JWTProvider
metadata: {name: login}
spec:
  issuer: https://login.example
  jsonWebKeySet: {remote: {uri: "http://127.0.0.1:9/keys", cacheDuration: 5m}}
---
apiVersion: weft.internal/v1alpha1
kind: Invariant
metadata: {name: private}
spec:
  never: [{from: public, to: api}]
---
apiVersion: weft.internal/v1alpha1
kind: Canary
metadata: {name: cart}
spec: {from: cart, to: cart-next, steps: [20, 50.5], interval: 1s, deadline: 2s, maxErrorRate: 5}
---
apiVersion: weft.internal/v1alpha1
kind: NetworkIntentions
metadata: {name: lobby}
spec: {sources: [{network: 192.0.2.0/24, port: 443}]}
