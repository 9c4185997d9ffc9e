{{- $name := include "weft.name" . }}
{{- $inject := .Values.connectInject }}
{{- $port := $inject.webhookPort | default 8443 | int }}
{{- $settings := include "weft.settings" . | fromJson | toPrettyJson }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "weft.metadata" (list . "controller") | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "weft.metadata" (list . "controller") | nindent 2 }}
data:
  settings.json: |
    {{- $settings | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "weft.metadata" (list . "controller") | nindent 2 }}
spec:
  selector:
    {{- include "weft.selector" (list . "controller") | nindent 4 }}
  ports:
    - {name: https, port: 443, targetPort: https}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "weft.metadata" (list . "controller") | nindent 2 }}
spec:
  replicas: {{ int $inject.replicas }}
  {{- if $inject.hostNetwork }}
  # A new pod may need the port of the pod that it replaces.
  strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  {{- end }}
  selector:
    matchLabels:
      {{- include "weft.selector" (list . "controller") | nindent 6 }}
  template:
    metadata:
      {{- include "weft.labels" (list . "controller") | nindent 6 }}
        weft.internal/inject: disabled
      annotations: {{ set (include "weft.json" (list . $inject.annotations) | fromJson) "weft.internal/digest" (sha256sum $settings) | toJson }}
    spec:
      serviceAccountName: {{ $name }}-controller
      {{- if $inject.hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      {{- include "weft.placement" (list . $inject) | nindent 6 }}
      {{- include "weft.podSecurity" . | nindent 6 }}
      containers:
        - name: controller
          {{- include "weft.container" (list . $inject) | nindent 10 }}
          command: [weft, k8s, controller, --settings=/etc/weft-controller/settings.json, --log-level={{ .Values.global.logLevel }}]
          args: ["--listen=0.0.0.0:{{ $port }}"]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          ports:
            - {name: https, containerPort: {{ $port }}}
          readinessProbe:
            httpGet: {path: /ready, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
          # The API server sends reviews for some seconds after the pod has begun to end.
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          volumeMounts:
            - {name: settings, mountPath: /etc/weft-controller}
      volumes:
        - {name: settings, configMap: {name: {{ $name }}-controller}}
{{- if gt (int $inject.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "weft.metadata" (list . "controller") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "weft.selector" (list . "controller") | nindent 6 }}
{{- end }}
