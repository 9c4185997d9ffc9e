apiVersion: v1
kind: Namespace
metadata:
  name: shop
  labels: {weft.internal/inject: enabled}
  annotations: {weft.internal/mutual-tls: strict, weft.internal/default-policy: deny}
---
{apiVersion: v1, kind: Namespace, metadata: {name: lab, labels: {weft.internal/inject: enabled}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  template:
    metadata: {labels: {app: web}}
    spec: {serviceAccountName: web, containers: [{name: app, ports: [{containerPort: 80}]}]}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: admin}
spec:
  template:
    metadata: {labels: {app: admin}}
    spec: {serviceAccountName: admin, containers: [{name: app, ports: [{containerPort: 80}]}]}
---
{apiVersion: v1, kind: Service, metadata: {name: admin}, spec: {selector: {app: admin}, ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: agent}
spec:
  template:
    metadata: {labels: {app: agent}}
    spec: {serviceAccountName: agent, hostNetwork: true, containers: [{name: app, ports: [{containerPort: 80}]}]}
---
{apiVersion: v1, kind: Service, metadata: {name: agent}, spec: {selector: {app: agent}, ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: typo}
spec:
  template:
    metadata: {labels: {app: typo}, annotations: {weft.internal/proxy: nginx}}
    spec: {serviceAccountName: typo, containers: [{name: app, ports: [{containerPort: 80}]}]}
---
{apiVersion: v1, kind: Service, metadata: {name: typo}, spec: {selector: {app: typo}, ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes, namespace: lab}
spec:
  template:
    metadata: {labels: {app: notes}}
    spec: {serviceAccountName: notes, containers: [{name: app, ports: [{containerPort: 80}]}]}
---
{apiVersion: v1, kind: Service, metadata: {name: notes, namespace: lab}, spec: {selector: {app: notes}, ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: old, namespace: legacy}
spec:
  template:
    metadata: {labels: {app: old}}
    spec: {serviceAccountName: old, containers: [{name: app, ports: [{containerPort: 80}]}]}
---
{apiVersion: v1, kind: Service, metadata: {name: old, namespace: legacy}, spec: {selector: {app: old}, ports: [{port: 80}]}}
---
apiVersion: weft.internal/v1alpha1
kind: ServiceIntentions
metadata: {name: web}
spec: {destination: {name: web}, sources: [{name: weft-ingress, namespace: default, action: allow}]}
---
{apiVersion: v1, kind: Service, metadata: {name: alias}, spec: {type: ExternalName, externalName: a.example, ports: [{port: 80}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, creationTimestamp: "2020-01-01T00:00:00Z"}
spec:
  ingressClassName: nginx
  tls: [{secretName: site}]
  rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: admin}
spec:
  ingressClassName: nginx
  rules: [{host: b.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: admin, port: {number: 80}}}}]}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: alias}
spec:
  ingressClassName: nginx
  rules: [{host: c.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: alias, port: {number: 80}}}}]}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: second, namespace: lab}
spec:
  ingressClassName: nginx
  rules: [{host: a.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: notes, port: {number: 80}}}}]}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: old, namespace: legacy, annotations: {nginx.ingress.kubernetes.io/server-alias: e.test}}
spec:
  ingressClassName: nginx
  rules: [{host: d.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: old, port: {number: 80}}}}]}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: unnamed}
spec:
  ingressClassName: nginx
  tls: [{hosts: [f.test]}]
  rules: [{host: f.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge, namespace: legacy}
spec: {gatewayClassName: weft, listeners: [{name: http, port: 80, protocol: HTTP}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge, namespace: lab}
spec: {gatewayClassName: weft, listeners: [{name: http, port: 80, protocol: HTTP}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: notes, namespace: lab}
spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: notes, port: 80}]}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: misspelt, namespace: lab}
spec: {parentRefs: [{name: egde}], rules: [{backendRefs: [{name: notes, port: 80}]}]}
---
apiVersion: weft.internal/v1alpha1
kind: TrafficPolicy
metadata: {name: office, namespace: lab}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: egde}]
  sourceRanges: {allow: [192.0.2.0/24]}
