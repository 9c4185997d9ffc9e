{{- /* With --reuse-values, the values of an earlier chart lack this map. */}}
{{- $backup := .Values.server.snapshotAgent | default dict }}
{{- if $backup.enabled }}
{{- $name := include "weft.name" . }}
{{- $tls := (include "weft.settings" . | fromJson).tls }}
{{- if not $backup.existingClaim }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "weft.metadata" (list . "backup") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: {{ quote $backup.storage }}}}
  {{- with $backup.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
---
{{- end }}
# Unlike that of a CronJob, this pod is there when a backup has to be restored.
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "weft.metadata" (list . "backup") | nindent 2 }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "weft.selector" (list . "backup") | nindent 6 }}
  template:
    metadata:
      {{- include "weft.labels" (list . "backup") | nindent 6 }}
        weft.internal/inject: disabled
    spec:
      automountServiceAccountToken: false
      {{- include "weft.placement" (list . (pick .Values.server "tolerations" "nodeSelector")) | nindent 6 }}
      {{- include "weft.podSecurity" . | nindent 6 }}
      containers:
        - name: weft
          {{- include "weft.container" (list . $backup) | nindent 10 }}
          command: [weft, snapshot, agent, --local-path=/backups, --interval={{ $backup.interval }}, --retain={{ $backup.retain }}]
          env:
            - name: WEFT_HTTP_ADDR
              value: {{ if $tls }}https{{ else }}http{{ end }}://{{ $name }}-api.{{ .Release.Namespace }}.svc:{{ include "weft.httpPort" . }}
            {{- if $tls }}
            - {name: WEFT_CACERT, value: /etc/weft-tls/ca.pem}
            - {name: WEFT_TLS_SERVER_NAME, value: {{ quote $tls.serverName }}}
            {{- end }}
            {{- if .Values.global.acls.manageSystemACLs }}
            - name: WEFT_HTTP_TOKEN
              valueFrom: {secretKeyRef: {name: {{ $name }}-backup-acl-token, key: token}}
            {{- end }}
          volumeMounts:
            - {name: backups, mountPath: /backups}
            {{- if $tls }}
            - {name: tls, mountPath: /etc/weft-tls}
            {{- end }}
        {{- with $backup.extraContainers }}
        {{- range include "weft.json" (list $ .) | fromJsonArray }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
      volumes:
        - name: backups
          persistentVolumeClaim: {claimName: {{ $backup.existingClaim | default (printf "%s-backup" $name) | quote }}}
        {{- if $tls }}
        - name: tls
          secret: {secretName: {{ quote $tls.caCert.name }}, items: [{key: {{ quote $tls.caCert.key }}, path: ca.pem}]}
        {{- end }}
{{- end }}
