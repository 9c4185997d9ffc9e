{{/* What the roles admin, edit and view of Kubernetes get. Writing is safe only if the controller enforces owners. */}}
{{- $name := include "weft.name" . }}
{{- $inject := .Values.connectInject }}
{{- $isEnforced := include "weft.isOn" (list . $inject.enforceNameOwners 2) }}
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
      [servicedefaults, serviceintentions, networkintentions, servicerouters, servicesplitters, serviceresolvers,
      ingressgateways, terminatinggateways, canaries, trafficpolicies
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
{{- if and $inject.enabled .Values.global.acls.manageSystemACLs (include "weft.hasServers" .) (include "weft.isOn" (list . $inject.kubeconfigAccess 3)) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-view-token
  {{- include "weft.labels" (list . "controller") | nindent 2 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [weft-viewer], verbs: [get]}
---
# The users of this group may send reads to the servers, whose ACLs decide about them.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "weft.metadata" (list . "api") | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [services/proxy]
    resourceNames: ["{{ ternary "https" "http" .Values.global.tls.enabled }}:{{ $name }}-api:{{ include "weft.httpPort" . }}"]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "weft.metadata" (list . "api") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-api}
subjects:
  - {apiGroup: rbac.authorization.k8s.io, kind: Group, name: {{ $inject.kubeconfigGroup | default "system:authenticated" | quote }}}
{{- end }}
