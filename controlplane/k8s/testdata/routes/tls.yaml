name: HTTPS and TLS listeners share a port
objects:
  - kind: Gateway
    name: edge
    spec:
      listeners:
        - {name: wide, port: 443, protocol: HTTPS, hostname: "*.a.test", tls: {certificateRefs: [{name: site}]}}
        - {name: www, port: 443, protocol: HTTPS, hostname: www.a.test, tls: {certificateRefs: [{name: site}]}}
        - {name: broken, port: 443, protocol: HTTPS, hostname: broken.a.test, tls: {certificateRefs: [{name: broken}]}}
        - {name: through, port: 443, protocol: TLS, hostname: "*.test", tls: {mode: Passthrough}}
  - {kind: HTTPRoute, name: http, spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: web, port: 80}]}]}}
  - {kind: TLSRoute, name: old, spec: {parentRefs: [{name: edge}], hostnames: ["*.b.test", x.a.test], rules: [{backendRefs: [{name: cart, port: 80}]}]}}
  - {kind: TLSRoute, name: new, spec: {parentRefs: [{name: edge}], hostnames: ["*.b.test", x.b.test], rules: [{backendRefs: [{name: mail, port: 80}]}]}}
  - {kind: TLSRoute, name: far, spec: {parentRefs: [{name: edge}], hostnames: [far.b.test], rules: [{backendRefs: [{name: far, namespace: other, port: 80}]}]}}
status: {old: ok, new: ok, far: ResolvedRefs=RefNotPermitted}
requests:
  "GET x.a.test:443/ sni=x.a.test": web
  "GET www.a.test:443/ sni=www.a.test": web
  "GET www.a.test:443/ sni=x.a.test": 421
  "GET x.a.test:443/ sni=www.a.test": 421
  "GET broken.a.test:443/ sni=x.a.test": 421
  "GET x.b.test:443/ sni=x.a.test": 421
  "GET other.example:443/ sni=x.a.test": 404
  "GET www.a.test:443/": web
  "GET x.a.test:443/": web
  "GET :443/ sni=broken.a.test": closed
  "GET :443/ sni=y.b.test": cart*1
  "GET :443/ sni=x.b.test": mail*1
  "GET :443/ sni=far.b.test": closed
  "GET :443/ sni=c.test": closed
---
name: a host belongs to the most specific listener of its port
objects:
  - kind: Gateway
    name: edge
    spec:
      listeners:
        - {name: all, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: site}]}}
        - {name: www, port: 443, protocol: HTTPS, hostname: www.a.test, tls: {certificateRefs: [{name: site}]}}
        - {name: wide, port: 8443, protocol: HTTPS, hostname: "*.a.test", tls: {certificateRefs: [{name: site}]}}
        - {name: apex, port: 8443, protocol: HTTPS, hostname: a.test, tls: {certificateRefs: [{name: site}]}}
        - {name: shop, port: 8443, protocol: HTTPS, hostname: shop.a.test, tls: {certificateRefs: [{name: site}]}}
  - {kind: HTTPRoute, name: wide, spec: {parentRefs: [{name: edge, sectionName: all}, {name: edge, sectionName: wide}], hostnames: [b.test, www.a.test, shop.a.test], rules: [{backendRefs: [{name: web, port: 80}]}]}}
  - {kind: HTTPRoute, name: own, spec: {parentRefs: [{name: edge, sectionName: www}, {name: edge, sectionName: shop}], rules: [{backendRefs: [{name: cart, port: 80}]}]}}
status:
  edge: >-
    ok; all(1) OverlappingTLSConfig=OverlappingHostnames; www(1) OverlappingTLSConfig=OverlappingHostnames;
    wide(1) OverlappingTLSConfig=OverlappingHostnames; apex(0) ok; shop(1) OverlappingTLSConfig=OverlappingHostnames
requests:
  "GET b.test:443/ sni=b.test": web
  "GET c.test:443/ sni=b.test": 404
  "GET www.a.test:443/ sni=b.test": 421
  "GET www.a.test:443/ sni=www.a.test": cart
  "GET c.test:443/ sni=www.a.test": 421
  "GET shop.a.test:8443/ sni=www.a.test": 421
  "GET www.a.test:8443/ sni=shop.a.test": 421
  "GET a.test:8443/ sni=shop.a.test": 421
  "GET c.test:8443/ sni=shop.a.test": 404
  "GET shop.a.test:8443/ sni=shop.a.test": cart
  "GET shop.a.test:8443/": cart
  "GET www.a.test:8443/": web
---
name: the oldest TCPRoute gets the connections
objects:
  - {kind: Gateway, name: edge, spec: {listeners: [{name: tcp, port: 25, protocol: TCP}, {name: http, port: 80, protocol: HTTP}]}}
  - {kind: TCPRoute, name: old, spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: mail, port: 80, weight: 7}, {name: gone, port: 80, weight: 3}, {name: cart, port: 80, weight: 0}]}]}}
  - {kind: TCPRoute, name: new, spec: {parentRefs: [{name: edge}, {name: edge, port: 80}, {group: "", kind: Service, name: web}], rules: [{backendRefs: [{name: cart, port: 80}]}]}}
status: {edge: ok; tcp(2) ok; http(0) ok, old: ResolvedRefs=BackendNotFound, new: ok; Accepted=NotAllowedByListeners; ok}
requests: {"GET :25/": mail*7 invalid*3}
---
name: a backend with an invalid policy gets no requests
objects:
  - {kind: Gateway, name: edge, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
  - {kind: HTTPRoute, name: good, spec: {parentRefs: [{name: edge}], hostnames: [good.test], rules: [{backendRefs: [{name: web, port: 80}]}]}}
  - {kind: HTTPRoute, name: bad, spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: cart, port: 80}, {name: mail, port: 80}]}]}}
  - {kind: BackendTLSPolicy, name: other/stranger, spec: {targetRefs: [{kind: Service, name: web, namespace: shop}], validation: {hostname: a.test}}}
  - {kind: BackendTLSPolicy, name: old, spec: {targetRefs: [{kind: Service, name: web}], validation: {hostname: a.test, caCertificateRefs: [{name: ca}]}}}
  - {kind: BackendTLSPolicy, name: new, spec: {targetRefs: [{kind: Service, name: web}], validation: {hostname: b.test, caCertificateRefs: [{name: ca}]}}}
  - {kind: BackendTLSPolicy, name: port, spec: {targetRefs: [{kind: Service, name: web, sectionName: gone}], validation: {hostname: b.test, caCertificateRefs: [{name: ca}]}}}
  - {kind: BackendTLSPolicy, name: missing, spec: {targetRefs: [{kind: Service, name: cart}], validation: {hostname: a.test, caCertificateRefs: [{name: gone}]}}}
  - {kind: BackendTLSPolicy, name: system, spec: {targetRefs: [{kind: Service, name: mail}], validation: {hostname: a.test, wellKnownCACertificates: System}}}
status:
  {good: ok, bad: ResolvedRefs=UnsupportedValue, stranger: "", old: ok, new: Accepted=Conflicted, port: Accepted=TargetNotFound,
   missing: Accepted=NoValidCACertificate ResolvedRefs=InvalidCACertificateRef, system: Accepted=Invalid}
requests: {GET a.test/: 500}
---
name: a listener that cannot verify its clients is closed
objects:
  - kind: Gateway
    name: edge
    spec:
      tls: {frontend: {default: {validation: {caCertificateRefs: [{name: ca, namespace: other}]}}, perPort: [{port: 2, tls: {validation: {caCertificateRefs: [{name: ca}]}}}]}}
      listeners:
        - {name: one, port: 1, protocol: HTTPS, tls: {certificateRefs: [{name: site}]}}
        - {name: two, port: 2, protocol: HTTPS, tls: {certificateRefs: [{name: site}]}}
status: {edge: Accepted=ListenersNotValid; one(0) Accepted=NoValidCACertificate ResolvedRefs=RefNotPermitted Programmed=Invalid; two(0) ok}
requests: {"GET a.test:1/": closed, "GET a.test:2/": 404}
