{{/* Helm never upgrades the files of a folder "crds", so the definitions are a template. */}}
{{- if and .Values.connectInject.enabled .Values.connectInject.installCRDs }}
{{ .Files.Get "generated/crds.yaml" }}
{{- end }}
