name: policies of rules
objects:
  - {kind: Gateway, name: edge, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
  - {kind: HTTPRoute, name: all, spec: {parentRefs: [{name: edge}], hostnames: [b.test], rules: [{backendRefs: [{name: web, port: 80}]}]}}
  - {kind: TrafficPolicy, name: teapot, spec: {fault: {abort: {status: 418}}}}
  - {kind: TrafficPolicy, name: office, spec: {sourceRanges: {allow: [10.0.0.0/8]}}}
  - {kind: TrafficPolicy, name: guests, spec: {sourceRanges: {deny: [10.9.0.0/16]}}}
  - {kind: TrafficPolicy, name: wrong, spec: {sourceRanges: {allow: [10.0.0.5/8]}}}
  - {kind: TrafficPolicy, name: other/absent, spec: {fault: {delay: {duration: 1s}}}}
  - kind: HTTPRoute
    name: site
    spec:
      parentRefs: [{name: edge}, {group: "", kind: Service, name: api}]
      hostnames: [a.test]
      rules:
        - backendRefs: [{name: v1, port: 80}]
        - matches: [{path: {value: /tea}}]
          filters: [{type: ExtensionRef, extensionRef: {group: weft.internal, kind: TrafficPolicy, name: teapot}}]
          backendRefs: [{name: v2, port: 80}]
        - matches: [{path: {value: /admin}}]
          filters: [{type: ExtensionRef, extensionRef: {group: weft.internal, kind: TrafficPolicy, name: office}}, {type: ExtensionRef, extensionRef: {group: weft.internal, kind: TrafficPolicy, name: guests}}]
          backendRefs: [{name: v2, port: 80}]
        - matches: [{path: {value: /wrong}}]
          filters: [{type: ExtensionRef, extensionRef: {group: weft.internal, kind: TrafficPolicy, name: wrong}}]
          backendRefs: [{name: v2, port: 80}]
        - matches: [{path: {value: /absent}}]
          filters: [{type: ExtensionRef, extensionRef: {group: weft.internal, kind: TrafficPolicy, name: absent}}]
          backendRefs: [{name: v2, port: 80}]
status: {teapot: ok, office: ok, wrong: Synced=Invalid, absent: Synced=Unused, site: ResolvedRefs=InvalidExtensionRef; ResolvedRefs=InvalidExtensionRef}
requests:
  GET api/ from web: api/v1
  GET api/tea from web: abort 418
  GET api/admin from web: 500
  GET a.test/: api/v1
  GET a.test/tea: abort 418
  GET a.test/admin: 403
  GET a.test/admin client=10.1.0.1: api/v2
  GET a.test/admin client=10.9.0.1: 403
  GET a.test/admin;x: 403
  GET b.test/admin;x: web
  GET a.test/wrong: 500
  GET a.test/absent: 500
---
name: policies of a Gateway
objects:
  - {kind: Gateway, name: edge, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
  - {kind: HTTPRoute, name: all, spec: {parentRefs: [{name: edge}], hostnames: [b.test], rules: [{backendRefs: [{name: web, port: 80}]}]}}
  - {kind: TrafficPolicy, name: wide, spec: {targetRefs: [{name: edge}], grpcWeb: true, sourceRanges: {allow: [10.0.0.0/8]}}}
  - {kind: TrafficPolicy, name: narrow, spec: {targetRefs: [{name: edge}], sourceRanges: {allow: [10.1.0.0/16, 192.0.2.1]}}}
  - {kind: TrafficPolicy, name: other/stranger, spec: {targetRefs: [{name: edge, namespace: shop}], sourceRanges: {deny: [0.0.0.0/0]}}}
status: {wide: ok, narrow: ok, stranger: Synced=TargetNotFound}
requests: {GET b.test/ client=10.1.0.1: web, GET b.test/ client=10.2.0.1: 403, GET b.test/ client=192.0.2.1: 403}
---
name: an invalid policy closes its Gateway
objects:
  - {kind: Gateway, name: edge, spec: {listeners: [{name: http, port: 80, protocol: HTTP}]}}
  - {kind: HTTPRoute, name: all, spec: {parentRefs: [{name: edge}], hostnames: [b.test], rules: [{backendRefs: [{name: web, port: 80}]}]}}
  - {kind: TrafficPolicy, name: empty, spec: {targetRefs: [{name: edge}], sourceRanges: {allow: []}}}
status: {empty: Synced=Invalid, edge: Programmed=Invalid; http(1) ok}
requests: {GET b.test/: 403}
