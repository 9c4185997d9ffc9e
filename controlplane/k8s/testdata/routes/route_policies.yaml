name: auth-url finds its Service
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: app
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "https://$host/oauth2/auth"
      nginx.ingress.kubernetes.io/auth-signin: "https://$host/oauth2/start"
    spec:
      ingressClassName: weft
      rules: [{host: "a.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: login
    spec:
      ingressClassName: weft
      rules: [{host: "a.test", http: {paths: [{path: /oauth2, pathType: Prefix, backend: {service: {name: cart, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: other/portal
    spec:
      ingressClassName: weft
      rules: [{host: "login.test", http: {paths: [{path: /public, pathType: Prefix, backend: {service: {name: far, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: published
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "http://far.other.svc.cluster.local/public/verify"
      nginx.ingress.kubernetes.io/auth-signin: "https://login.test/?rd=$scheme://$host$request_uri"
      nginx.ingress.kubernetes.io/auth-snippet: "proxy_set_header X-Forwarded-Method $request_method;"
    spec:
      ingressClassName: weft
      rules: [{host: "b.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: private
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "http://far.other.svc/internal"
    spec:
      ingressClassName: weft
      rules: [{host: "c.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: outside
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "https://sso.example/auth"
    spec:
      ingressClassName: weft
      rules: [{host: "d.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: circular
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "https://$host/auth"
    spec:
      ingressClassName: weft
      rules: [{host: "e.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: snippet
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "http://cart.shop/auth"
      nginx.ingress.kubernetes.io/auth-snippet: "proxy_set_header X-Group admin;"
    spec:
      ingressClassName: weft
      rules: [{host: "f.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
status:
  app: ""
  published: ""
  private: >-
    requests get status 500: the authorization service cannot be called: no ReferenceGrant in the namespace other allows the
    backend other/far for HTTPRoutes of shop
requests:
  GET a.test/x: "web after cart {host}/oauth2/auth https://{host}/oauth2/start?rd={scheme}://{authority}{escaped_path}"
  GET a.test/oauth2/start: cart
  GET a.test/oauth2/..;/x: 403
  GET b.test/: "web after far far.other.svc.cluster.local/public/verify https://login.test/?rd={scheme}://{host}{path}"
  GET c.test/: 500
  GET d.test/: 500
  GET e.test/: 500
  GET f.test/: 500
---
name: limits, affinity, redirects and TLS to a backend
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: limited
    annotations:
      nginx.ingress.kubernetes.io/limit-rps: "2"
      nginx.ingress.kubernetes.io/limit-rpm: "60"
    spec:
      ingressClassName: weft
      rules: [{host: "a.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: sticky
    annotations:
      nginx.ingress.kubernetes.io/affinity: "cookie"
      nginx.ingress.kubernetes.io/session-cookie-name: "route"
      nginx.ingress.kubernetes.io/session-cookie-max-age: "60"
    spec:
      ingressClassName: weft
      rules: [{host: "b.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: hashed
    annotations:
      nginx.ingress.kubernetes.io/upstream-hash-by: "$arg_doc"
    spec:
      ingressClassName: weft
      rules: [{host: "c.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: moved
    annotations:
      nginx.ingress.kubernetes.io/permanent-redirect: "https://new.test$request_uri"
    spec:
      ingressClassName: weft
      rules: [{host: "d.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: gone, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: secure
    annotations:
      nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
    spec:
      ingressClassName: weft
      rules: [{host: "e.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: mail, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: verified
    annotations:
      nginx.ingress.kubernetes.io/backend-protocol: "HTTPS"
      nginx.ingress.kubernetes.io/proxy-ssl-verify: "on"
    spec:
      ingressClassName: weft
      rules: [{host: "f.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: mail, port: {number: 80}}}}]}}]
status: {moved: "", secure: ""}
requests:
  GET a.test/: web 60/60s+11
  GET b.test/: 'web by Cookie { name: "route", path: "/", ttl_ms: Some(60000) }'
  GET c.test/: web by QueryParameter("doc")
  GET d.test/: 301 https://new.test:0
  GET e.test/: TLS
  GET f.test/: 500
---
name: no other listener reaches a host that needs client certificates
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: staff
    annotations:
      nginx.ingress.kubernetes.io/auth-tls-secret: "shop/clients"
      nginx.ingress.kubernetes.io/ssl-redirect: "false"
    spec:
      ingressClassName: weft
      tls: [{secretName: site}]
      rules: [{host: "staff.a.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: cart, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: lost
    annotations:
      nginx.ingress.kubernetes.io/auth-tls-secret: "shop/missing"
    spec:
      ingressClassName: weft
      tls: [{secretName: site}]
      rules: [{host: "lost.a.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: cart, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: foreign
    annotations:
      nginx.ingress.kubernetes.io/auth-tls-secret: "other/../clients"
    spec:
      ingressClassName: weft
      tls: [{secretName: site}]
      rules: [{host: "foreign.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: cart, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: plain
    annotations:
      nginx.ingress.kubernetes.io/auth-tls-secret: "shop/clients"
    spec:
      ingressClassName: weft
      rules: [{host: "plain.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: cart, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: modern
    annotations:
      nginx.ingress.kubernetes.io/ssl-ciphers: "HIGH:!aNULL"
    spec:
      ingressClassName: weft
      tls: [{secretName: site}]
      rules: [{host: "modern.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: cart, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: wide
    spec:
      ingressClassName: weft
      tls: [{secretName: site}]
      rules: [{host: "*.a.test", http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
status:
  lost: 'the host "lost.a.test" has no HTTPS: the Secret shop/missing does not exist, or the Ingresses of the namespace name over 64 CAs'
requests:
  GET staff.a.test:443/ sni=staff.a.test: cart with a certificate
  GET staff.a.test:443/ sni=x.a.test: 421
  GET staff.a.test:443/: 421
  GET staff.a.test/: 308 https://staff.a.test:0
  GET lost.a.test:443/ sni=lost.a.test: 421
  GET foreign.test:443/ sni=foreign.test: 500
  GET plain.test/: 500
  GET modern.test:443/ sni=modern.test: cart TLSv1_3
  GET modern.test:443/: 421
  GET x.a.test:443/: web
---
name: the policies of rules
objects:
  - {kind: Gateway, name: edge, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
  - {kind: TrafficPolicy, name: login, spec: {extAuthz: {backendRef: {name: cart, port: 80}, path: /auth, signInURL: /start}}}
  - {kind: TrafficPolicy, name: remote, spec: {extAuthz: {backendRef: {name: far, namespace: other, port: 80}}}}
  - {kind: TrafficPolicy, name: slow, spec: {rateLimit: {requestsPerSecond: 3}}}
  - kind: HTTPRoute
    name: site
    spec:
      parentRefs: [{name: edge}]
      rules:
        - matches: [{path: {value: /admin}}]
          filters:
            - {type: ExtensionRef, extensionRef: {group: weft.internal, kind: TrafficPolicy, name: login}}
            - {type: ExtensionRef, extensionRef: {group: weft.internal, kind: TrafficPolicy, name: slow}}
          backendRefs: [{name: web, port: 80}]
        - matches: [{path: {value: /remote}}]
          filters: [{type: ExtensionRef, extensionRef: {group: weft.internal, kind: TrafficPolicy, name: remote}}]
          backendRefs: [{name: web, port: 80}]
        - matches: [{path: {value: /own}}]
          filters:
            - type: ExternalAuth
              externalAuth: {protocol: HTTP, backendRef: {name: cart, port: 80}, http: {path: /check, allowedResponseHeaders: [x-user]}}
          backendRefs: [{name: web, port: 80}]
        - {matches: [{path: {value: /cart}}], sessionPersistence: {sessionName: s}, backendRefs: [{name: web, port: 80}]}
        - backendRefs: [{name: web, port: 80}]
status: {login: ok, slow: ok, site: ResolvedRefs=InvalidExtensionRef}
requests:
  GET edge/admin: web 3/1s+3 after cart {authority}/auth /start
  GET edge/remote: 500
  GET edge/own: web after cart {authority}/check{path}
  GET edge/cart: 'web by Cookie { name: "s", path: "/", ttl_ms: Some(0) }'
  GET edge/: web
  GET edge/admin;: 403
---
name: the authorization service of a Gateway, and its TLS options
objects:
  - kind: Gateway
    name: edge
    spec:
      listeners:
        - {name: http, port: 80, protocol: HTTP}
        - {name: open, port: 443, protocol: HTTPS, hostname: a.test, tls: {certificateRefs: [{name: site}]}}
        - name: strict
          port: 443
          protocol: HTTPS
          hostname: b.test
          tls: {certificateRefs: [{name: site}], options: {weft.internal/tls-min-version: TLSv1_3}}
        - {name: odd, port: 444, protocol: HTTPS, tls: {certificateRefs: [{name: site}], options: {weft.internal/tls-min-version: "1.3"}}}
  - kind: TrafficPolicy
    name: login
    spec:
      targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge}]
      extAuthz:
        backendRef: {name: cart, port: 80}
        grpc: true
        rules: [{hosts: [a.test], notPaths: [/dex/*, "*.ico"], withoutHeaders: [authorization]}, {methods: [DELETE]}]
  - {kind: HTTPRoute, name: site, spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: web, port: 80}]}]}}
status:
  login: ok
  edge: Accepted=ListenersNotValid; http(1) ok; open(1) ok; strict(1) ok; odd(1) Accepted=UnsupportedValue Programmed=Invalid
requests:
  GET a.test/: web after cart gRPC
  GET A.test.:80/x?a.ico: web after cart gRPC
  GET a.test/dex/login: web
  GET a.test/dex/..;/x: 403
  GET a.test/favicon.ico?v=1: web
  GET a.test/ authorization=x: web
  GET b.test/: web
  DELETE b.test/: web after cart gRPC
  GET b.test:443/ sni=b.test: web TLSv1_3
  GET b.test:443/: 421
---
name: auth-url reaches no restricted path of another namespace
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: other/site
    spec:
      ingressClassName: weft
      rules: [{host: "far.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: far, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: other/admin
    annotations:
      nginx.ingress.kubernetes.io/allowlist-source-range: "10.0.0.0/8"
    spec:
      ingressClassName: weft
      rules: [{host: "far.test", http: {paths: [{path: "/admin", pathType: Prefix, backend: {service: {name: far, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: other/staff
    annotations:
      nginx.ingress.kubernetes.io/auth-tls-secret: "shop/clients"
    spec:
      ingressClassName: weft
      tls: [{secretName: site}]
      rules: [{host: "staff.test", http: {paths: [{path: "/staff", pathType: Prefix, backend: {service: {name: far, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: other/sibling
    spec:
      ingressClassName: weft
      tls: [{secretName: site}]
      rules: [{host: "staff.test", http: {paths: [{path: "/open", pathType: Prefix, backend: {service: {name: far, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: other/handshake
    annotations:
      nginx.ingress.kubernetes.io/auth-tls-secret: "shop/clients"
    spec: {ingressClassName: weft, tls: [{secretName: site}], rules: [{host: bare.test}]}
  - kind: Ingress
    name: other/behind
    spec:
      ingressClassName: weft
      rules: [{host: bare.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: far, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: bypass
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "https://bare.test/auth"
    spec:
      ingressClassName: weft
      rules: [{host: bypass.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: app0
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "http://far.other.svc/open"
    spec:
      ingressClassName: weft
      rules: [{host: "a0.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: app1
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "http://far.other.svc/admin"
    spec:
      ingressClassName: weft
      rules: [{host: "a1.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: app2
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "http://far.other.svc/ADMIN.php"
    spec:
      ingressClassName: weft
      rules: [{host: "a2.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: app3
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "http://far.other.svc/x/../admin"
    spec:
      ingressClassName: weft
      rules: [{host: "a3.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: app4
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "https://far.test/%61dmin"
    spec:
      ingressClassName: weft
      rules: [{host: "a4.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: app5
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "https://far.test$request_uri"
    spec:
      ingressClassName: weft
      rules: [{host: "a5.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: app6
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "https://staff.test/open"
    spec:
      ingressClassName: weft
      rules: [{host: "a6.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: app7
    annotations:
      nginx.ingress.kubernetes.io/auth-url: "http://cart.shop.svc$request_uri"
    spec:
      ingressClassName: weft
      rules: [{host: "a7.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
requests:
  GET a0.test/: web after far far.other.svc/open
  GET bypass.test/: 500
  GET a1.test/: 500
  GET a2.test/: 500
  GET a3.test/: 500
  GET a4.test/: 500
  GET a5.test/: 500
  GET a6.test/: 500
  GET a7.test/: web after cart cart.shop.svc{path}
  GET staff.test:443/open sni=staff.test: far with a certificate
---
name: a rewrite-target that is a URL redirects
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: moved
    annotations:
      nginx.ingress.kubernetes.io/rewrite-target: "https://new.test/v2/$1$2"
      nginx.ingress.kubernetes.io/custom-http-errors: "418"
    spec:
      ingressClassName: weft
      rules: [{host: "a.test", http: {paths: [{path: "/(.*)", pathType: ImplementationSpecific, backend: {service: {name: gone, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: fixed
    annotations:
      nginx.ingress.kubernetes.io/rewrite-target: "https://new.test:8443/start?mode=auto"
    spec:
      ingressClassName: weft
      rules: [{host: "b.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: gone, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: ungrouped
    annotations:
      nginx.ingress.kubernetes.io/rewrite-target: "/$2"
      nginx.ingress.kubernetes.io/upstream-vhost: "$host"
    spec:
      ingressClassName: weft
      rules: [{host: "c.test", http: {paths: [{path: "/app", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  - kind: Ingress
    name: variable
    annotations:
      nginx.ingress.kubernetes.io/rewrite-target: "https://new.test/$host"
    spec:
      ingressClassName: weft
      rules: [{host: "d.test", http: {paths: [{path: "/", pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
status: {moved: "", fixed: "", ungrouped: ""}
requests:
  GET a.test/x: '302 https://new.test:0 regex /v2/\1'
  GET b.test/x: 302 https://new.test:8443 Whole("/start?mode=auto")
  GET c.test/app: web /
  GET d.test/: 500
---
name: two authorization services for different hosts
objects:
  - {kind: Gateway, name: edge, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
  - {kind: HTTPRoute, name: site, spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: web, port: 80}]}]}}
  - kind: TrafficPolicy
    name: first
    spec:
      targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge}]
      extAuthz: {backendRef: {name: cart, port: 80}, path: /auth, rules: [{hosts: ["a.test"]}]}
  - kind: TrafficPolicy
    name: second
    spec:
      targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge}]
      extAuthz: {backendRef: {name: mail, port: 80}, path: /auth, rules: [{hosts: ["b.test"]}]}
status: {first: ok, second: ok}
requests:
  GET a.test/: web after cart {authority}/auth
  GET b.test/: web after mail {authority}/auth
---
name: two authorization services for one request
objects:
  - {kind: Gateway, name: edge, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
  - {kind: HTTPRoute, name: site, spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: web, port: 80}]}]}}
  - kind: TrafficPolicy
    name: first
    spec:
      targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge}]
      extAuthz: {backendRef: {name: cart, port: 80}, path: /auth, rules: [{hosts: ["*.test"]}]}
  - kind: TrafficPolicy
    name: second
    spec:
      targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: edge}]
      extAuthz: {backendRef: {name: mail, port: 80}, path: /auth, rules: [{hosts: ["b.test"]}]}
status: {first: Synced=Conflicted, second: Synced=Conflicted}
requests:
  GET b.test/: 403
---
name: an ExternalName leads only to a Service that the Ingress may use
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - {kind: Service, name: remote, spec: {type: ExternalName, externalName: far.other.svc.cluster.local, ports: [{port: 81, targetPort: 80}]}}
  - kind: Ingress
    name: distant
    spec:
      ingressClassName: weft
      rules: [{host: b.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: remote, port: {number: 81}}}}]}}]
  - {kind: Service, name: local, spec: {type: ExternalName, externalName: web.shop.svc, ports: [{port: 81, targetPort: 80}]}}
  - {kind: Service, name: outside, spec: {type: ExternalName, externalName: web.shop.svc.partner.example, ports: [{port: 81, targetPort: 80}]}}
  - kind: Ingress
    name: near
    spec:
      ingressClassName: weft
      rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: local, port: {number: 81}}}}]}}]
  - kind: Ingress
    name: beyond
    spec:
      ingressClassName: weft
      rules: [{host: c.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: outside, port: {number: 81}}}}]}}]
status:
  distant: no ReferenceGrant in the namespace other allows the backend other/far for HTTPRoutes of shop
requests: {GET a.test/: web, GET b.test/: 500, GET c.test/: 500}
---
name: an ExternalName with a grant
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - {kind: Service, name: remote, spec: {type: ExternalName, externalName: far.other.svc.cluster.local, ports: [{port: 81, targetPort: 80}]}}
  - kind: Ingress
    name: distant
    spec:
      ingressClassName: weft
      rules: [{host: b.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: remote, port: {number: 81}}}}]}}]
  - kind: ReferenceGrant
    name: other/shop
    spec: {from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop}], to: [{group: "", kind: Service}]}
requests: {GET b.test/: far}
