name: paths, hosts and default backends
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: paths
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/foo/", pathType: Prefix, backend: {service: {name: v1, port: {name: http}}}}
              - {path: "/foo", pathType: Exact, backend: {service: {name: v2, port: {name: http}}}}
              - {path: "/foo/bar", pathType: Prefix, backend: {service: {name: cart, port: {name: http}}}}
              - {path: "/text", pathType: ImplementationSpecific, backend: {service: {name: mail, port: {name: http}}}}
              - {path: "/gone", pathType: Prefix, backend: {service: {name: gone, port: {name: http}}}}
  - kind: Ingress
    name: wild
    spec:
      ingressClassName: weft
      rules:
        - host: "*.b.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: other/rest
    spec:
      ingressClassName: weft
      defaultBackend: {service: {name: far, port: {number: 80}}}
  - kind: Ingress
    name: foreign
    spec:
      ingressClassName: nginx
      rules:
        - host: "c.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
status:
  "paths": 'the Service shop/gone does not exist'
  "wild": ''
requests:
  "GET a.test/foo": 'api/v2'
  "GET a.test/foo/": 'api/v1'
  "GET a.test/foo/barx": 'api/v1'
  "GET a.test/foo/bar/x": 'cart'
  "GET a.test/foox": 404
  "GET a.test/FOO": 404
  "GET a.test/texts": 'mail'
  "GET a.test/gone": 500
  "GET x.b.test/": 'web'
  "GET a.test./foo": 404
  "GET x.b.test./": 404
  "GET y.x.b.test/": 'far'
  "GET b.test/": 'far'
  "GET c.test/": 'far'
---
name: TLS and redirects
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: site
    annotations:
      nginx.ingress.kubernetes.io/app-root: "/app"
    spec:
      ingressClassName: weft
      tls: [{hosts: ["*.test"], secretName: site}]
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
              - {path: "/.well-known/acme-challenge/x", pathType: Exact, backend: {service: {name: mail, port: {name: http}}}}
  - kind: Ingress
    name: plain
    annotations:
      nginx.ingress.kubernetes.io/ssl-redirect: "false"
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/plain", pathType: Prefix, backend: {service: {name: cart, port: {name: http}}}}
  - kind: Ingress
    name: waiting
    spec:
      ingressClassName: weft
      tls: [{secretName: absent}]
      rules:
        - host: "b.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: forced
    annotations:
      nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
    spec:
      ingressClassName: weft
      rules:
        - host: "c.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: unnamed
    spec: {ingressClassName: weft, tls: [{hosts: [d.test]}], rules: [{host: d.test}]}
status:
  "site": ''
  "unnamed": 'the host "d.test" has no HTTPS: spec.tls needs a secretName, unless the chart sets ingress.defaultCertificate'
  "waiting": 'the host "b.test" has no HTTPS: the Secret shop/absent does not exist'
requests:
  "GET a.test/x": '308 https://a.test:0'
  "GET a.test:443/x sni=a.test": 'web'
  "GET a.test/.well-known/acme-challenge/x": 'mail'
  "GET a.test/plain": 'cart'
  "GET a.test:443/plain sni=a.test": 'cart'
  "GET b.test/": '308 https://b.test:0'
  "GET b.test:443/ sni=b.test": 'closed'
  "GET c.test/ x-forwarded-proto=http": '308 https://c.test:0'
  "GET c.test/ x-forwarded-proto=https": 'web'
---
name: annotations are obeyed or fail closed
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: rewritten
    annotations:
      nginx.ingress.kubernetes.io/rewrite-target: "/new/$1"
      nginx.ingress.kubernetes.io/proxy-body-size: "0"
      nginx.ingress.kubernetes.io/enable-cors: "true"
      cert-manager.io/issuer: "ca"
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/(.*)", pathType: ImplementationSpecific, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: office
    annotations:
      nginx.ingress.kubernetes.io/whitelist-source-range: "10.0.0.0/8, 192.0.2.1"
      nginx.ingress.kubernetes.io/denylist-source-range: "10.9.0.0/16"
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/admin", pathType: Prefix, backend: {service: {name: cart, port: {name: http}}}}
  - kind: Ingress
    name: login
    annotations:
      nginx.ingress.kubernetes.io/auth-type: "basic"
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/private", pathType: Prefix, backend: {service: {name: cart, port: {name: http}}}}
  - kind: Ingress
    name: whole
    annotations:
      nginx.ingress.kubernetes.io/allowlist-source-range: "10.0.0.0/8"
    spec:
      ingressClassName: weft
      rules:
        - host: "e.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: open
    spec:
      ingressClassName: weft
      rules:
        - host: "b.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: certified
    annotations:
      nginx.ingress.kubernetes.io/auth-tls-match-cn: "CN=ann"
    spec:
      ingressClassName: weft
      rules:
        - host: "b.test"
          http:
            paths:
              - {path: "/a", pathType: Prefix, backend: {service: {name: cart, port: {name: http}}}}
  - kind: Ingress
    name: traefik
    annotations:
      traefik.ingress.kubernetes.io/router.middlewares: "auth"
    spec:
      ingressClassName: weft
      rules:
        - host: "c.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: lookahead
    annotations:
      nginx.ingress.kubernetes.io/use-regex: "true"
    spec:
      ingressClassName: weft
      rules:
        - host: "d.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
              - {path: "/(?!a)", pathType: ImplementationSpecific, backend: {service: {name: cart, port: {name: http}}}}
status:
  "rewritten": ''
  "login": 'requests get status 500: the annotation nginx.ingress.kubernetes.io/auth-type is not supported: remove it if the application can do without it'
  "open": 'all requests for the host "b.test" get status 500: the Ingress shop/certified may restrict the whole host: the annotation nginx.ingress.kubernetes.io/auth-tls-match-cn is not supported: remove it if the application can do without it'
requests:
  "GET a.test/x": 'web /new/x'
  "GET a.test/admin": 403
  "GET a.test/ADMIN/x": 403
  "GET a.test/admin;x": 403
  "GET a.test/admin.php": 403
  "GET a.test/private.php": 500
  "GET a.test/admin client=192.0.2.1": 'cart'
  "GET a.test/admin client=10.9.0.1": 403
  "GET a.test/private/x": 500
  "GET b.test/": 500
  "GET c.test/": 500
  "GET d.test/": 500
  "GET e.test/a;b client=10.0.0.1": 'web'
---
name: a host belongs to one namespace
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: first
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: wild
    spec:
      ingressClassName: weft
      rules:
        - host: "*.b.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: other/second
    annotations:
      nginx.ingress.kubernetes.io/server-snippet: "deny all;"
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/x", pathType: Prefix, backend: {service: {name: far, port: {name: http}}}}
  - kind: Ingress
    name: other/below
    spec:
      ingressClassName: weft
      rules:
        - host: "x.b.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: far, port: {name: http}}}}
  - kind: Ingress
    name: edited
    spec:
      ingressClassName: weft
      rules:
        - host: "c.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: other/recorded
    spec:
      ingressClassName: weft
      rules:
        - host: "c.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: far, port: {name: http}}}}
entries:
  - {Kind: service-defaults, Name: k8s_dc1_weft_host-d1b4a3e9d3450e17b0e3d975, Meta: {weft-k8s-cluster: k8s_dc1, weft-k8s-source: the Ingresses of other}}
status:
  "first": ''
  "below": 'the host "x.b.test" is not served: it belongs to the namespace shop: move the Ingress there, or remove that wildcard until this host is served'
requests:
  "GET a.test/x": 'web'
  "GET x.b.test/": 'web'
  "GET c.test/": 'far'
---
name: a wildcard with TLS does not get a host without TLS
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: plain
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/", pathType: ImplementationSpecific, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: other/wild
    spec:
      ingressClassName: weft
      tls: [{secretName: site}]
      rules:
        - host: "*.test"
          http:
            paths:
              - {path: "/", pathType: ImplementationSpecific, backend: {service: {name: far, port: {name: http}}}}
requests:
  "GET a.test/": 'web'
  "GET a.test:443/ sni=a.test": 404
  "GET a.test:443/ sni=b.test": 404
  "GET b.test:443/ sni=b.test": 'far'
---
name: a restricted pattern relies on the use-regex of another Ingress
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: open
    annotations:
      nginx.ingress.kubernetes.io/use-regex: "true"
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/.*", pathType: ImplementationSpecific, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: office
    annotations:
      nginx.ingress.kubernetes.io/allowlist-source-range: "10.0.0.0/8"
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/(admin|metrics)", pathType: ImplementationSpecific, backend: {service: {name: web, port: {name: http}}}}
status:
  "office": 'all requests for the host "a.test" get status 500: the Ingress shop/office needs use-regex for its paths'
requests:
  "GET a.test/admin": 500
---
name: exact paths on a host with expressions
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: open
    annotations:
      nginx.ingress.kubernetes.io/use-regex: "true"
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/.*", pathType: ImplementationSpecific, backend: {service: {name: web, port: {name: http}}}}
              - {path: "/keys", pathType: Exact, backend: {service: {name: web, port: {name: http}}}}
              - {path: "/mail", pathType: Exact, backend: {service: {name: mail, port: {name: http}}}}
  - kind: Ingress
    name: office
    annotations:
      nginx.ingress.kubernetes.io/use-regex: "true"
      nginx.ingress.kubernetes.io/allowlist-source-range: "10.0.0.0/8"
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/admin", pathType: Exact, backend: {service: {name: cart, port: {name: http}}}}
              - {path: "/a", pathType: Exact, backend: {service: {name: cart, port: {name: http}}}}
              - {path: "/(keys|metrics)", pathType: Exact, backend: {service: {name: cart, port: {name: http}}}}
requests:
  "GET a.test/admin/users": 403
  "GET a.test/Admin.php client=10.0.0.1": 'cart'
  "GET a.test/a": 403
  "GET a.test/metrics": 403
  "GET a.test/keys": 403
  "GET a.test/mail": 'mail'
  "GET a.test/mail/x": 'web'
---
name: each Ingress has its own body limit
objects:
  - {kind: Namespace, name: /weft}
  - {kind: IngressClass, name: /weft, spec: {controller: weft.internal/ingress-controller}}
  - kind: Ingress
    name: small
    annotations:
      nginx.ingress.kubernetes.io/proxy-body-size: "8k"
      nginx.ingress.kubernetes.io/proxy-read-timeout: "600s"
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/small", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: large
    annotations:
      nginx.ingress.kubernetes.io/proxy-body-size: "10G"
      nginx.ingress.kubernetes.io/custom-http-errors: ""
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/large", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: any
    annotations:
      nginx.ingress.kubernetes.io/proxy-body-size: "0"
      ingress.kubernetes.io/proxy-body-size: "0"
      ingress.kubernetes.io/proxy-read-timeout: "600"
      ingress.kubernetes.io/ssl-redirect: "true"
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
  - kind: Ingress
    name: wrong
    annotations:
      nginx.ingress.kubernetes.io/proxy-body-size: "8Mi"
    spec:
      ingressClassName: weft
      rules:
        - host: "a.test"
          http:
            paths:
              - {path: "/wrong", pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}
status:
  "wrong": 'requests get status 500: the annotation nginx.ingress.kubernetes.io/proxy-body-size must be a size such as 512k, 8m or 1g, not "8Mi"'
requests:
  "GET a.test/small": 'web up to 8192'
  "GET a.test/large": 'web up to 10737418240'
  "GET a.test/": 'web'
  "GET a.test/wrong": 500
