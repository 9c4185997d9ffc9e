# What cannot be converted is named, and its calls are refused.
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: web}
spec:
  selector: {istio: ingressgateway}
  servers:
    - {port: {number: 80, protocol: HTTP}, hosts: ["*"]}
    - {port: {number: 443, protocol: HTTPS}, hosts: ["*"], tls: {mode: MUTUAL, credentialName: a, subjectAltNames: [b]}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: api}
spec:
  hosts: [api, pay.test]
  http:
    - {match: [{uri: {prefix: /admin}}], directResponse: {status: 403}}
    - {match: [{uri: {prefix: /a}, sourceLabels: {app: web}}, {uri: {prefix: /b}}], route: [{destination: {host: web}}]}
    - {match: [{port: 81}], route: [{destination: {host: web}}]}
    - {route: [{destination: {host: api, subset: v9}}]}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: payments}
spec: {hosts: [pay.test], ports: [{number: 80, protocol: HTTP}], resolution: DNS}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: misspelled}
spec:
  selector: {matchLabels: {app: web}}
  rules: [{form: [{source: {namespaces: [shop]}}]}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: external}
spec:
  selector: {matchLabels: {app: api, version: v2}}
  action: CUSTOM
  provider: {name: guard}
  rules: [{to: [{operation: {paths: ["/orders/{*}"]}}]}]
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: missing-pods}
spec: {selector: {matchLabels: {app: db}}}
---
apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {name: default}
spec: {outboundTrafficPolicy: {mode: REGISTRY_ONLY}}
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: zones}
spec: {host: api, trafficPolicy: {loadBalancer: {localityLbSetting: {enabled: true}}}}
---
apiVersion: v1
kind: Pod
metadata: {name: egress, labels: {istio: egressgateway}}
spec: {serviceAccountName: egress, containers: [{name: istio-proxy}]}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: egress}
spec: {selector: {matchLabels: {istio: egressgateway}}}
---
apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {name: client-certificates}
spec: {workloadSelector: {labels: {app: web}}, ingress: [{port: {number: 8080}, tls: {mode: MUTUAL}}]}
