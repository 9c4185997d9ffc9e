{{/* Makes "helm uninstall" fail while pods depend on the mesh. The output of "helm template" would run the Job at once. */}}
{{- if and .Values.connectInject.enabled (lookup "v1" "Namespace" "" "kube-system") }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "weft.metadata" (list . "uninstall") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      {{- include "weft.labels" (list . "uninstall") | nindent 6 }}
        weft.internal/inject: disabled
    spec:
      restartPolicy: Never
      serviceAccountName: {{ include "weft.name" . }}-controller
      {{- include "weft.placement" (list . (pick .Values.connectInject "tolerations" "nodeSelector")) | nindent 6 }}
      {{- include "weft.podSecurity" . | nindent 6 }}
      containers:
        - name: uninstall
          {{- include "weft.container" (list . .Values.connectInject) | nindent 10 }}
          command: [weft, k8s, uninstall, --prepare, --namespace={{ .Release.Namespace }}]
{{- end }}
