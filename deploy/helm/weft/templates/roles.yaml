{{/* The roles of the controller, from the list in controlplane/k8s/src/kubernetes/rights.rs. */}}
{{- $name := include "weft.name" . }}
{{- $settings := include "weft.settings" . | fromJson }}
{{- $applies := dict "always" true "inject" $settings.inject.enabled "gateways" (and $settings.inject.enabled $settings.gateways.enabled) "ingresses" (.Values.ingress).enabled "syncToCatalog" $settings.sync.toCatalog "linked" $settings.isLinked "nodeProxies" $settings.inject.nodeProxies "access" (and $settings.inject.enabled (include "weft.isOn" (list . .Values.connectInject.kubeconfigAccess 3))) }}
{{- $rules := dict "cluster" list "ownNamespace" list "syncNamespace" list }}
{{- range .Files.Get "generated/rights.yaml" | fromYamlArray }}
{{- if get $applies .when }}
{{- $rule := dict "apiGroups" (list .group) "resources" (list .resource) "verbs" .verbs }}
{{- with .names }}{{ $_ := set $rule "resourceNames" . }}{{ end }}
{{- $scope := .scope }}
{{- if eq $scope "ownObject" }}{{ $scope = "cluster" }}{{ $_ := set $rule "resourceNames" (list $name) }}{{ end }}
{{- $_ := set $rules $scope (append (get $rules $scope) $rule) }}
{{- end }}
{{- end }}
{{- range list
  (dict "kind" "ClusterRole" "suffix" "controller" "rules" $rules.cluster)
  (dict "kind" "Role" "suffix" "controller" "namespace" .Release.Namespace "rules" $rules.ownNamespace)
  (dict "kind" "Role" "suffix" "sync" "namespace" $settings.sync.writeNamespace "rules" $rules.syncNamespace) }}
{{- $metadata := dict "name" (printf "%s-%s" $name .suffix) "labels" (include "weft.selector" (list $ "controller") | fromYaml) }}
{{- with .namespace }}{{ $_ := set $metadata "namespace" . }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ .kind }}
metadata: {{ toJson $metadata }}
rules:
  {{- range .rules }}
  - {{ toJson . }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ .kind }}Binding
metadata: {{ toJson $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ .kind }}, name: {{ $metadata.name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-controller, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
