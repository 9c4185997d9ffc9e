name: a route of the same namespace, and one of another
objects:
  - {kind: Gateway, name: edge, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
  - {kind: Gateway, name: foreign, spec: {gatewayClassName: other, listeners: [{name: http, port: 80, protocol: HTTP}]}}
  - {kind: HTTPRoute, name: own, spec: {parentRefs: [{name: edge}, {name: foreign}], rules: [{matches: [{path: {value: /v1}}], backendRefs: [{name: v1, port: 80}]}]}}
  - {kind: HTTPRoute, name: other/stranger, spec: {parentRefs: [{name: edge, namespace: shop}], rules: [{backendRefs: [{name: far, port: 80}]}]}}
  - {kind: HTTPRoute, name: lost, spec: {parentRefs: [{name: edge, sectionName: https}, {name: edge, port: 81}], rules: [{}]}}
status: {weft: ok, edge: ok; http(1) ok, foreign: "", own: ok, stranger: Accepted=NotAllowedByListeners, lost: Accepted=NoMatchingParent; Accepted=NoMatchingParent}
requests: {GET a.test/v1/x: api/v1, GET a.test/v1x: 404, "GET a.test:81/": closed}
---
name: namespaces by selector, and grants for backends
objects:
  - kind: Gateway
    name: edge
    spec:
      listeners:
        - {name: selected, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {name: other}}}}}
        - {name: all, port: 81, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}
  - kind: HTTPRoute
    name: other/granted
    spec:
      parentRefs: [{name: edge, namespace: shop}]
      rules:
        - {matches: [{path: {value: /cart}}], backendRefs: [{name: cart, namespace: shop, port: 80}]}
        - {matches: [{path: {value: /mail}}], backendRefs: [{name: mail, namespace: shop, port: 80}]}
  - {kind: HTTPRoute, name: kind, spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{group: x.test, kind: Bucket, name: cart}]}]}}
  - {kind: HTTPRoute, name: outside/plain, spec: {parentRefs: [{name: edge, namespace: shop}], rules: [{matches: [{path: {value: /plain}}], backendRefs: [{name: plain, port: 80}]}]}}
  - {kind: ReferenceGrant, name: cart, spec: {from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: other}], to: [{group: "", kind: Service, name: cart}]}}
  - {kind: ReferenceGrant, name: for-grpc, spec: {from: [{group: gateway.networking.k8s.io, kind: GRPCRoute, namespace: other}], to: [{group: "", kind: Service}]}}
  - {kind: ReferenceGrant, name: other/misplaced, spec: {from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: other}], to: [{group: "", kind: Service}]}}
status: {edge: ok; selected(1) ok; all(3) ok, granted: ResolvedRefs=RefNotPermitted, kind: ResolvedRefs=InvalidKind, plain: ok}
requests: {GET a.test/cart: cart, GET a.test/mail: 500, GET a.test/: 404, "GET a.test:81/": 500, "GET a.test:81/cart": cart}
---
name: host names of listeners and routes
objects:
  - kind: Gateway
    name: edge
    spec:
      listeners:
        - {name: any, port: 80, protocol: HTTP}
        - {name: wild, port: 80, protocol: HTTP, hostname: "*.shop.test"}
        - {name: exact, port: 80, protocol: HTTP, hostname: www.shop.test}
  - {kind: HTTPRoute, name: any, spec: {parentRefs: [{name: edge, sectionName: any}], rules: [{backendRefs: [{name: web, port: 80}]}]}}
  - {kind: HTTPRoute, name: wild, spec: {parentRefs: [{name: edge, sectionName: wild}], hostnames: ["*.test"], rules: [{matches: [{path: {value: /a/long}}, {path: {value: /b}}], backendRefs: [{name: v1, port: 80}]}]}}
  - {kind: HTTPRoute, name: narrow, spec: {parentRefs: [{name: edge, sectionName: wild}], hostnames: [a.shop.test, a.other.test], rules: [{matches: [{path: {value: /a}}], backendRefs: [{name: v2, port: 80}]}]}}
  - {kind: HTTPRoute, name: exact, spec: {parentRefs: [{name: edge, sectionName: exact}], hostnames: ["*.shop.test"], rules: [{matches: [{path: {value: /a}}], backendRefs: [{name: cart, port: 80}]}]}}
  - {kind: HTTPRoute, name: apart, spec: {parentRefs: [{name: edge, sectionName: wild}], hostnames: [shop.test], rules: [{}]}}
status: {edge: ok; any(1) ok; wild(2) ok; exact(1) ok, narrow: ok, apart: Accepted=NoMatchingListenerHostname}
requests:
  GET shop.test/b: web
  GET a.other.test/a: web
  GET x.y.shop.test/b: api/v1
  GET a.shop.test/a/long: api/v2
  "GET a.shop.test:80/b": api/v1
  GET b.shop.test/c: 404
  GET www.shop.test/a/long: cart
  GET www.shop.test/b: 404
---
name: backends with different protocols share a port
objects:
  - {kind: Gateway, name: edge, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
  - {kind: GRPCRoute, name: grpc, spec: {parentRefs: [{name: edge}], rules: [{matches: [{method: {service: shop.Cart}}], backendRefs: [{name: cart, port: 80}]}]}}
  - kind: HTTPRoute
    name: http
    spec:
      parentRefs: [{name: edge}]
      rules:
        - {matches: [{path: {value: /a/b}}, {}], backendRefs: [{name: v1, port: 80, weight: 3}, {name: v2, port: 80}]}
        - {matches: [{path: {value: /a}}], backendRefs: [{name: mail, port: 80}]}
entries: [{Kind: service-defaults, Name: mail, Protocol: http2}]
status: {grpc: ok, http: ok}
requests: {POST a.test/shop.Cart/Add: cart, GET a.test/a/b: "api/v1 75%, api/v2 25%", GET a.test/a: mail, GET a.test/: "api/v1 75%, api/v2 25%"}
---
name: redirects
objects:
  - {kind: Gateway, name: edge, spec: {listeners: [{name: http, port: 80, protocol: HTTP}, {name: high, port: 8080, protocol: HTTP}]}}
  - kind: HTTPRoute
    name: r
    spec:
      parentRefs: [{name: edge}]
      rules:
        - {matches: [{path: {value: /host}}], filters: [{type: RequestRedirect, requestRedirect: {hostname: b.test}}]}
        - {matches: [{path: {value: /tls}}], filters: [{type: RequestRedirect, requestRedirect: {scheme: https, hostname: b.test, port: 443, statusCode: 301}}]}
        - {matches: [{path: {value: /old}}], filters: [{type: RequestRedirect, requestRedirect: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}}]}
        - {matches: [{path: {value: /same}}], filters: [{type: RequestRedirect, requestRedirect: {statusCode: 307}}, {type: CORS, cors: {allowOrigins: ["*"]}}]}
        - {matches: [{path: {value: /usual}}], filters: [{type: RequestRedirect, requestRedirect: {scheme: https, port: 443}}]}
status: {r: ok}
requests:
  GET a.test/same: 307 ://:0
  OPTIONS a.test/same origin=x access-control-request-method=PUT: 204
  GET a.test/usual: 302 https://:0
  "GET a.test:8080/usual": 302 https://:443
  GET a.test/host: 302 ://b.test:0
  "GET a.test:8080/host": 302 ://b.test:8080
  "GET a.test:8080/tls": 301 https://b.test:0
  GET a.test/old/x: 302 ://:0 prefix /new
---
name: certificates
objects:
  - kind: Gateway
    name: edge
    spec:
      listeners:
        - {name: own, port: 1, protocol: HTTPS, tls: {certificateRefs: [{name: site}]}}
        - {name: missing, port: 2, protocol: HTTPS, tls: {certificateRefs: [{name: missing}]}}
        - {name: broken, port: 3, protocol: HTTPS, tls: {certificateRefs: [{name: broken}]}}
        - {name: kind, port: 4, protocol: HTTPS, tls: {certificateRefs: [{kind: ConfigMap, name: site}]}}
        - {name: far, port: 5, protocol: HTTPS, tls: {certificateRefs: [{name: site, namespace: other}]}}
  - {kind: Gateway, name: other/granted, spec: {listeners: [{name: far, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: site, namespace: shop}]}}]}}
  - {kind: ReferenceGrant, name: site, spec: {from: [{group: gateway.networking.k8s.io, kind: Gateway, namespace: other}], to: [{group: "", kind: Secret}]}}
  - {kind: HTTPRoute, name: r, spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: web, port: 80}]}]}}
status:
  granted: ok; far(0) ok
  edge: >-
    ok; own(1) ok;
    missing(1) ResolvedRefs=InvalidCertificateRef Programmed=Invalid;
    broken(1) ResolvedRefs=InvalidCertificateRef Programmed=Invalid;
    kind(1) ResolvedRefs=InvalidCertificateRef Programmed=Invalid;
    far(1) ResolvedRefs=RefNotPermitted Programmed=Invalid
requests: {"GET a.test:1/": web, "GET a.test:2/": closed, "GET a.test:5/": closed}
---
name: listeners and Gateways that are not valid
objects:
  - kind: Gateway
    name: edge
    spec:
      listeners:
        - {name: udp, port: 80, protocol: UDP}
        - {name: kinds, port: 80, protocol: HTTP, allowedRoutes: {kinds: [{kind: GRPCRoute}, {kind: Other}]}}
        - {name: plain, port: 443, protocol: HTTP}
        - {name: secure, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: site}]}}
  - {kind: HTTPRoute, name: r, spec: {parentRefs: [{name: edge, port: 80}], rules: [{}]}}
  - {kind: GRPCRoute, name: g, spec: {parentRefs: [{name: edge, port: 80}], rules: [{backendRefs: [{name: cart, port: 80}]}]}}
  - {kind: Gateway, name: udp, spec: {listeners: [{name: l, port: 80, protocol: UDP}]}}
  - {kind: Gateway, name: web, spec: {listeners: [{name: l, port: 80, protocol: HTTP}]}}
  - {kind: Gateway, name: outside/apart, spec: {listeners: [{name: l, port: 80, protocol: HTTP}]}}
status:
  edge: >-
    Accepted=ListenersNotValid; udp(0) Accepted=UnsupportedProtocol Programmed=Invalid; kinds(1) ResolvedRefs=InvalidRouteKinds;
    plain(0) Accepted=ProtocolConflict Programmed=Invalid Conflicted=ProtocolConflict;
    secure(0) Accepted=ProtocolConflict Programmed=Invalid Conflicted=ProtocolConflict
  r: Accepted=NotAllowedByListeners
  udp: Accepted=ListenersNotValid Programmed=Invalid; l(0) Accepted=UnsupportedProtocol Programmed=Invalid
  web: Accepted=Invalid Programmed=Invalid; l(0) Programmed=Invalid
  apart: Accepted=Invalid Programmed=Invalid; l(0) Programmed=Invalid
requests: {POST a.test/a.B/C: cart, "GET a.test:443/": closed}
---
name: a class with parameters
objects:
  - {kind: GatewayClass, name: /tuned, spec: {controllerName: weft.internal/gateway-controller, parametersRef: {kind: ConfigMap, name: x}}}
  - {kind: Gateway, name: edge, spec: {gatewayClassName: tuned, listeners: [{name: l, port: 80, protocol: HTTP}]}}
status: {tuned: Accepted=InvalidParameters, edge: Accepted=InvalidParameters Programmed=Invalid; l(0) Programmed=Invalid}
