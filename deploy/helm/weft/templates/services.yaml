{{- if include "weft.hasServers" . }}
{{- $scheme := ternary "https" "http" .Values.global.tls.enabled }}
# The names of the servers' pods, by which they find each other.
apiVersion: v1
kind: Service
metadata:
  {{- include "weft.metadata" (list . "server") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "weft.selector" (list . "server") | nindent 4 }}
  ports:
    - {name: server, port: 8300}
---
# The servers that are ready, for the controller and the proxies.
apiVersion: v1
kind: Service
metadata:
  {{- include "weft.metadata" (list . "api") | nindent 2 }}
spec:
  selector:
    {{- include "weft.selector" (list . "server") | nindent 4 }}
  ports:
    - {name: {{ $scheme }}, port: {{ include "weft.httpPort" . }}}
    - {name: grpc, port: {{ include "weft.grpcPort" . }}}
{{- with $address := .Values.server.joinAddress }}
{{- $service := $.Values.server.joinService | default dict }}
{{- $port := include "weft.joinPort" $ | int }}
{{- $host := regexReplaceAll ":[0-9]+$" $address "" }}
{{- $type := $service.type | default (ternary "NodePort" "LoadBalancer" (and (ge $port 30000) (le $port 32767))) }}
---
# The stable address at which machines reach the servers.
apiVersion: v1
kind: Service
metadata:
  {{- include "weft.metadata" (list $ "join") | nindent 2 }}
  annotations: {{ include "weft.json" (list $ $service.annotations) }}
spec:
  type: {{ $type }}
  {{- if and (eq $type "LoadBalancer") (regexMatch `^([0-9.]+|\[.*)$` $host) }}
  loadBalancerIP: {{ trimAll "[]" $host | quote }}
  {{- end }}
  # Machines must be connected when a new leader begins to count their heartbeats.
  publishNotReadyAddresses: true
  selector:
    {{- include "weft.selector" (list $ "server") | nindent 4 }}
  ports:
    - {name: server, port: {{ $port }}, targetPort: 8300{{ if eq $type "NodePort" }}, nodePort: {{ $port }}{{ end }}}
{{- end }}
{{- if include "weft.enabled" (list . .Values.dns.enabled) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "weft.metadata" (list . "dns") | nindent 2 }}
spec:
  {{- with .Values.dns.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  # DNS answers also without a leader.
  publishNotReadyAddresses: true
  selector:
    {{- include "weft.selector" (list . "server") | nindent 4 }}
  ports:
    - {name: dns-tcp, port: 53, targetPort: 8600, protocol: TCP}
    - {name: dns-udp, port: 53, targetPort: 8600, protocol: UDP}
{{- end }}
{{- if include "weft.enabled" (list . .Values.ui.enabled) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "weft.metadata" (list . "ui") | nindent 2 }}
  annotations: {{ include "weft.json" (list . .Values.ui.service.annotations) }}
spec:
  type: {{ .Values.ui.service.type | default "ClusterIP" }}
  selector:
    {{- include "weft.selector" (list . "server") | nindent 4 }}
  ports:
    - {name: {{ $scheme }}, port: {{ ternary 443 80 .Values.global.tls.enabled }}, targetPort: http}
{{- end }}
{{- end }}
