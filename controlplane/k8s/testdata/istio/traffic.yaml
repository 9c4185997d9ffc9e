# Everything here converts completely. Other tests use the first two objects.
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: api}
spec:
  host: api
  subsets: [{name: v1, labels: {version: v1}}, {name: v2, labels: {version: v2}}]
  trafficPolicy:
    tls: {mode: ISTIO_MUTUAL}
    loadBalancer: {consistentHash: {httpCookie: {name: cart, ttl: 30h}}}
    connectionPool:
      tcp: {maxConnections: 40, connectTimeout: 0.25s, tcpKeepalive: {time: 2m, probes: 4}}
      http: {http1MaxPendingRequests: 7, http2MaxRequests: 90, idleTimeout: 45s}
    outlierDetection: {consecutive5xxErrors: 3, consecutiveGatewayErrors: 2, interval: 4s}
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  selector: {istio: ingressgateway}
  servers:
    - {port: {number: 80, name: http, protocol: HTTP}, hosts: ["*"], tls: {httpsRedirect: true}}
    - {port: {number: 443, protocol: HTTPS}, hosts: ["./*.shop.test"], tls: {mode: MUTUAL, credentialName: shop}}
    - {port: {number: 8443, protocol: TLS}, hosts: [www.shop.test], tls: {mode: PASSTHROUGH}}
    - {port: {number: 7000, protocol: TCP}, hosts: ["*"]}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web}
spec:
  host: web.shop.svc.cluster.local
  trafficPolicy:
    loadBalancer: {simple: ROUND_ROBIN, warmup: {duration: 1m}, localityLbSetting: {enabled: false}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: api}
spec:
  hosts: [api]
  http:
    - name: testers
      match:
        - {headers: {x-team: {prefix: q.a}}, queryParams: {debug: {}}, authority: {exact: api}}
        - {uri: {prefix: /Beta}, ignoreUriCase: true, method: {exact: PUT}}
      fault: {delay: {fixedDelay: 1.5s, percentage: {value: 0.1}}, abort: {httpStatus: 503}}
      route: [{destination: {host: api, subset: v2}}]
    - match: [{uri: {regex: "/old/[0-9]+"}}]
      redirect: {uri: /new, authority: shop.test}
    - route:
        - {destination: {host: api, subset: v1}, weight: 3}
        - {destination: {host: api, subset: v2}, weight: 1, headers: {response: {set: {x-share: "25%%"}}}}
      timeout: 2s
      retries: {attempts: 3, perTryTimeout: 500ms, retryOn: "gateway-error,409"}
      mirrors: [{destination: {host: web}, percentage: {value: 12.5}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: site}
spec:
  hosts: [www.shop.test]
  gateways: [edge]
  http:
    - match: [{uri: {prefix: /api/}}]
      rewrite: {uri: /}
      retries: {attempts: 1}
      headers: {request: {remove: [x-user]}}
      corsPolicy: {allowOrigins: [{exact: "https://app.test"}], allowMethods: [PUT], maxAge: 1h}
      route: [{destination: {host: api, port: {number: 80}}}]
  tls: [{match: [{sniHosts: [www.shop.test]}], route: [{destination: {host: web}}]}]
  tcp: [{match: [{port: 7000}], route: [{destination: {host: web}}]}]
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: payments}
spec:
  hosts: ["*.pay.test"]
  exportTo: ["."]
  ports: [{number: 443, name: tls, protocol: TLS}]
