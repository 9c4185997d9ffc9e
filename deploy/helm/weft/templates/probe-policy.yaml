{{/* The kubelet reaches the probed ports of pods with a proxy of the node without mutual TLS, so no pod may send it there. */}}
{{- if (.Values.nodeProxy).enabled }}
{{- $metadata := dict "name" (printf "%s-probes" (include "weft.name" .)) "labels" (include "weft.selector" (list . "cni") | fromYaml) }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {{ toJson $metadata }}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
  validations:
    - message: "a probe or hook names another host: weft's proxies on the nodes need pods without that field"
      expression: >-
        object.spec.?hostNetwork.orValue(false) || (object.spec.containers + object.spec.?initContainers.orValue([])).all(c,
          {{- range list "livenessProbe" "readinessProbe" "startupProbe" "lifecycle.?postStart" "lifecycle.?preStop" }}
          c.?{{ . }}.?httpGet.?host.orValue('') in ['', 'localhost', '127.0.0.1', '::1'] &&
          {{- end }}
          true)
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {{ toJson $metadata }}
spec: {policyName: {{ $metadata.name }}, validationActions: [Deny]}
{{- end }}
