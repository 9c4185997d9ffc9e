name: a route changes the calls to its parent only
objects:
  - {kind: HTTPRoute, name: r, spec: {parentRefs: [{group: "", kind: Service, name: api, port: 80}], rules: [{backendRefs: [{name: v2, port: 80}]}]}}
status: {r: ok}
requests: {GET api/ from web: api/v2, GET v1/ from web: api/v1, GET cart/ from web: cart}
---
name: weights, also 0 and of other services
objects:
  - kind: HTTPRoute
    name: r
    spec:
      parentRefs: [{group: core, kind: Service, name: api}]
      rules:
        - backendRefs: [{name: v1, port: 80, weight: 90}, {name: v2, port: 80, weight: 10}, {name: mail, port: 80, weight: 0}]
        - matches: [{path: {value: /even}}]
          backendRefs: [{name: v1, port: 80}, {name: far, namespace: other, port: 80}]
        - matches: [{path: {value: /none}}]
          backendRefs: [{name: v1, port: 80, weight: 0}]
        - matches: [{path: {value: /half}}]
          backendRefs: [{name: v1, port: 80, weight: 1}, {name: v2, port: 80, weight: 1}, {name: missing, port: 80, weight: 2}]
entries: [{Kind: service-defaults, Name: far, Protocol: http}]
status: {r: ResolvedRefs=BackendNotFound}
requests:
  GET api/ from web: api/v1 90%, api/v2 10%
  GET api/even from web: api/v1 50%, far 50%
  GET api/none from web: 500
  GET api/half from web: 500 50%, api/v1 25%, api/v2 25%
---
name: the precedence of matches, across routes
objects:
  - kind: HTTPRoute
    name: older
    spec:
      parentRefs: [{group: "", kind: Service, name: api}]
      rules:
        - {matches: [{path: {value: /a}}], backendRefs: [{name: v1, port: 80}]}
        - {matches: [{path: {value: /a}, queryParams: [{name: q, value: "1"}]}], backendRefs: [{name: mail, port: 80}]}
        - {matches: [{path: {value: /a}, headers: [{name: X-One, value: "1"}, {name: x-one, value: ignored}]}], backendRefs: [{name: cart, port: 80}]}
  - kind: HTTPRoute
    name: newer
    spec:
      parentRefs: [{group: "", kind: Service, name: api}]
      rules:
        - {matches: [{path: {value: /a/}}, {path: {value: /a/long}}, {path: {type: Exact, value: /a/b}}], backendRefs: [{name: v2, port: 80}]}
        - {matches: [{path: {value: /a}, method: POST}], backendRefs: [{name: web, port: 80}]}
        - {matches: [{path: {type: RegularExpression, value: "/n/[0-9]+"}, headers: [{type: RegularExpression, name: v, value: "b.*"}]}], backendRefs: [{name: v2, port: 80}]}
status: {older: ok, newer: ok}
requests:
  GET api/a from web: api/v1
  GET api/a/ from web: api/v1
  GET api/ab from web: 404
  GET api/A from web: 404
  GET api/a/b from web: api/v2
  GET api/a/b/c from web: api/v1
  GET api/a/long/x x-one=1 from web: api/v2
  GET api/a?q=1 from web: mail
  GET api/a?q=1 x-one=1 from web: cart
  POST api/a?q=1 x-one=1 from web: web
  GET api/n/12 v=beta from web: api/v2
  GET api/n/12x v=beta from web: 404
---
name: rewrites and mirrors
objects:
  - kind: HTTPRoute
    name: r
    spec:
      parentRefs: [{group: "", kind: Service, name: cart}]
      rules:
        - matches: [{path: {value: /strip/}}]
          filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}]
          backendRefs: [{name: cart, port: 80}]
        - matches: [{path: {value: /old}}]
          filters: [{type: URLRewrite, urlRewrite: {hostname: new.test, path: {type: ReplacePrefixMatch, replacePrefixMatch: /new/}}}]
          backendRefs: [{name: cart, port: 80}]
        - matches: [{path: {value: /full}}]
          filters:
            - {type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: /one}}}
            - {type: RequestMirror, requestMirror: {backendRef: {name: mail, port: 80}, fraction: {numerator: 1, denominator: 4}}}
          backendRefs: [{name: cart, port: 80}]
        - filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /root}}}]
          backendRefs: [{name: cart, port: 80}]
status: {r: ok}
requests:
  GET cart/strip from web: cart /
  GET cart/strip/x?y from web: cart /x?y
  GET cart/old from web: cart /new new.test
  GET cart/old/x from web: cart /new/x new.test
  GET cart/full/x?y from web: cart /one?y mirror=mail
  GET cart/stripped from web: cart /root/stripped
---
name: the route of a consumer applies to the callers of its namespace
objects:
  - {kind: HTTPRoute, name: producer, spec: {parentRefs: [{group: "", kind: Service, name: api}], rules: [{backendRefs: [{name: v1, port: 80}]}]}}
  - kind: HTTPRoute
    name: other/consumer
    spec:
      parentRefs: [{group: "", kind: Service, name: api, namespace: shop}, {group: "", kind: Service, name: v1, namespace: shop}]
      rules: [{matches: [{path: {value: /x}}], backendRefs: [{name: v2, namespace: shop, port: 80}]}]
status: {producer: ok, consumer: ok; ok}
requests: {GET api/x from web: api/v1, GET api/x from far: api/v2, GET api/ from far: 404, GET v1/x from far: api/v2, GET v1/x from web: api/v1}
---
name: a route of another namespace changes no protocol
objects:
  - {kind: HTTPRoute, name: other/consumer, spec: {parentRefs: [{group: "", kind: Service, name: cart, namespace: shop}], rules: [{backendRefs: [{name: far, port: 80}]}]}}
  - {kind: HTTPRoute, name: other/own, spec: {parentRefs: [{group: "", kind: Service, name: far}], rules: [{backendRefs: [{name: mail, namespace: shop, port: 80}]}]}}
status: {consumer: Accepted=UnsupportedValue, own: ResolvedRefs=UnsupportedProtocol}
requests: {GET cart/ from far: cart, GET far.other/ from web: 500}
---
name: gRPC methods, and the conflict with an HTTPRoute
objects:
  - {kind: HTTPRoute, name: http, spec: {parentRefs: [{group: "", kind: Service, name: api}], rules: [{backendRefs: [{name: v1, port: 80}]}]}}
  - kind: GRPCRoute
    name: grpc
    spec:
      parentRefs: [{group: "", kind: Service, name: api}]
      rules:
        - {matches: [{method: {method: List}}], backendRefs: [{name: mail, port: 80}]}
        - {matches: [{method: {service: shop.Cart}}], backendRefs: [{name: v1, port: 80}]}
        - {matches: [{method: {service: shop.Cart, method: Add}}, {headers: [{name: version, value: two}]}], backendRefs: [{name: v2, port: 80}]}
        - {matches: [{method: {type: RegularExpression, service: "pay\\..*"}}], backendRefs: [{name: missing, port: 80}]}
status: {http: Accepted=Conflicted, grpc: ResolvedRefs=BackendNotFound}
requests:
  POST api/shop.Cart/Add from web: api/v2
  POST api/shop.Cart/List from web: api/v1
  POST api/shop.Carts/List from web: mail
  POST api/a.B/C version=two from web: api/v2
  POST api/pay.Card/Charge from web: 503
  POST api/a.B/C from web: 404
---
name: parents that do not fit
objects:
  - kind: HTTPRoute
    name: r
    spec:
      parentRefs:
        - {group: "", kind: Service, name: missing}
        - {group: "", kind: Service, name: cart, port: 81}
        - {group: "", kind: Service, name: cart, sectionName: admin}
        - {group: "", kind: Service, name: plain, namespace: outside}
        - {group: "", kind: Service, name: mail}
        - {group: "", kind: Service, name: web}
      rules: [{backendRefs: [{name: v1, port: 80}]}]
  - {kind: HTTPRoute, name: outside/stranger, spec: {parentRefs: [{group: "", kind: Service, name: cart, namespace: shop}], rules: [{}]}}
entries:
  - {Kind: service-defaults, Name: mail, Protocol: tcp}
  - {Kind: service-defaults, Name: web, Protocol: http}
  - {Kind: service-router, Name: web}
status:
  r: Accepted=NoMatchingParent; Accepted=NoMatchingParent; Accepted=NoMatchingParent; Accepted=UnsupportedValue; Accepted=Conflicted
  stranger: Accepted=NotAllowedByListeners
requests: {GET cart/ from web: cart, GET mail/ from web: mail, GET web/ from web: web}
---
name: invalid rules and backends
objects:
  - kind: HTTPRoute
    name: partly
    spec:
      parentRefs: [{group: "", kind: Service, name: api}]
      rules:
        - {backendRefs: [{name: v1, port: 80}]}
        - {matches: [{path: {value: /auth}}], filters: [{type: ExtensionRef}], backendRefs: [{name: v1, port: 80}]}
        - {matches: [{path: {value: /grpc}}], backendRefs: [{name: mail, port: 80}]}
  - kind: HTTPRoute
    name: wholly
    spec:
      parentRefs: [{group: "", kind: Service, name: cart}]
      rules: [{matches: [{path: {type: RegularExpression, value: "("}}], backendRefs: [{name: v1, port: 80}]}]
entries: [{Kind: service-defaults, Name: mail, Protocol: grpc}]
status: {partly: ResolvedRefs=UnsupportedProtocol PartiallyInvalid=UnsupportedValue, wholly: Accepted=UnsupportedValue}
requests: {GET api/ from web: api/v1, GET api/auth from web: 500, GET api/grpc from web: 500, GET cart/ from web: cart}
---
name: the oldest TCPRoute splits the connections of a port without routes for requests
objects:
  - {kind: TCPRoute, name: old, spec: {parentRefs: [{group: "", kind: Service, name: api}], rules: [{backendRefs: [{name: v1, port: 80, weight: 4}, {name: mail, port: 80}]}]}}
  - {kind: TCPRoute, name: new, spec: {parentRefs: [{group: "", kind: Service, name: api}, {group: "", kind: Service, name: cart}], rules: [{backendRefs: [{name: v2, port: 80}]}]}}
  - {kind: HTTPRoute, name: http, spec: {parentRefs: [{group: "", kind: Service, name: cart}], rules: [{backendRefs: [{name: cart, port: 80}]}]}}
  - {kind: TCPRoute, name: other/stranger, spec: {parentRefs: [{group: "", kind: Service, name: web, namespace: shop}], rules: [{backendRefs: [{name: far, port: 80}]}]}}
  - {kind: HTTPRoute, name: other/consumer, spec: {parentRefs: [{group: "", kind: Service, name: api, namespace: shop}], rules: [{backendRefs: [{name: far, port: 80}]}]}}
status: {old: ok, new: Accepted=Conflicted; Accepted=Conflicted, http: ok, stranger: Accepted=UnsupportedValue, consumer: Accepted=Conflicted}
requests: {GET api/ from web: "api/v1 80%, mail 20%", GET cart/ from web: cart, GET web/ from cart: web}
