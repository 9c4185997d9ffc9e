{{/* What the roles admin, edit and view of Kubernetes get. Writing is safe only if the controller enforces owners. */}}
{{- $name := include "weft.name" . }}
{{- $inject := .Values.connectInject }}
{{- $isEnforced := $inject.enforceNameOwners }}
{{- /* This repeats the decision in controlplane/k8s/src/bootstrap/defaults.rs. "helm template" finds no object at all. */}}
{{- if and (kindIs "invalid" $isEnforced) (lookup "v1" "Namespace" "" "kube-system") }}
{{- $record := or (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-defaults" $name)) (lookup "v1" "Secret" .Release.Namespace (printf "%s-controller-ca" $name)) }}
{{- $isEnforced = or (not $record) (ne (dig "metadata" "labels" "weft.internal/defaults" "1" $record) "1") }}
{{- end }}
{{- if and $inject.enabled $inject.aggregateRoles $isEnforced }}
{{- range $role, $verbs := dict "view" (list "get" "list" "watch") "edit" (list "create" "update" "patch" "delete" "deletecollection") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-{{ $role }}
  {{- include "weft.labels" (list $ "controller") | nindent 2 }}
    rbac.authorization.k8s.io/aggregate-to-{{ $role }}: "true"
rules:
  - apiGroups: [weft.internal]
    {{- if eq $role "view" }}
    # A JWTProvider can have a symmetric key, and so needs the role edit, as Secrets do.
    {{- end }}
    resources:
      [servicedefaults, serviceintentions, servicerouters, servicesplitters, serviceresolvers, ingressgateways, terminatinggateways, canaries
      {{- if eq $role "view" }}, proxydefaults, meshes, exportedservices, invariants{{ end }}]
    verbs: {{ toJson $verbs }}
  # A Gateway may be of the class of another controller, so creating one stays a right of its own.
  - apiGroups: [gateway.networking.k8s.io]
    resources: [httproutes, grpcroutes, tcproutes, tlsroutes, referencegrants, backendtlspolicies{{ if eq $role "view" }}, gateways{{ end }}]
    verbs: {{ toJson $verbs }}
  {{- if eq $role "edit" }}
  - {apiGroups: [weft.internal], resources: [jwtproviders], verbs: [get, list, watch]}
  {{- end }}
{{- end }}
{{- end }}
