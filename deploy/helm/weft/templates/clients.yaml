{{- if include "weft.hasClients" . }}
{{- $name := include "weft.name" . }}
{{- $client := .Values.client }}
{{- $config := include "weft.agentConfig" . | fromJson }}
{{- $servers := ternary .Values.externalServers.hosts (include "weft.serverHosts" . | fromJsonArray) .Values.externalServers.enabled }}
{{- $_ := set $config "retry_join" ($client.join | default $servers) }}
{{- /* The data directory ends with the pod, so that the next agent of the node is a new one. */}}
{{- $_ = set $config "leave_on_terminate" true }}
{{- $tokens := dict "agent" (dict "name" (printf "%s-client-acl-token" $name) "key" "token") }}
{{- $_ = set $tokens "dns" (dict "name" (printf "%s-dns-acl-token" $name) "key" "token") }}
{{- $files := dict "1-chart.json" (toPrettyJson $config) "2-extra.json" (include "weft.extraConfig" (list . "client")) }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "weft.metadata" (list . "client") | nindent 2 }}
data:
  {{- toYaml $files | nindent 2 }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  {{- include "weft.metadata" (list . "client") | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "weft.selector" (list . "client") | nindent 6 }}
  template:
    metadata:
      {{- include "weft.labels" (list . "client") | nindent 6 }}
        weft.internal/inject: disabled
      annotations: {{ set (include "weft.json" (list . $client.annotations) | fromJson) "weft.internal/digest" (toJson $files | sha256sum) | toJson }}
    spec:
      automountServiceAccountToken: false
      {{- include "weft.placement" (list . $client) | nindent 6 }}
      {{- include "weft.podSecurity" . | nindent 6 }}
      containers:
        - name: weft
          {{- include "weft.container" (list . $client) | nindent 10 }}
          args: [agent, "--node=$(NODE_NAME)", "--advertise=$(POD_IP)"]
          env:
            {{- include "weft.agentEnvironment" (list . $tokens) | nindent 12 }}
          ports:
            {{- range $port, $number := dict "http" (include "weft.httpPort" .) "grpc" (include "weft.grpcPort" .) }}
            - {name: {{ $port }}, containerPort: {{ $number }}, hostPort: {{ $number }}}
            {{- end }}
          {{- include "weft.agentProbe" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/weft}
            - {name: config, mountPath: /etc/weft.d}
            {{- if .Values.global.tls.enabled }}
            - {name: tls, mountPath: /etc/weft-tls}
            {{- end }}
      volumes:
        - {name: data, emptyDir: {}}
        - {name: config, configMap: {name: {{ $name }}-client}}
        {{- if .Values.global.tls.enabled }}
        {{- include "weft.tlsVolume" (list . (printf "%s-client-cert" $name)) | nindent 8 }}
        {{- end }}
{{- end }}
