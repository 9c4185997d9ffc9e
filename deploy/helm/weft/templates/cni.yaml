{{- $cni := .Values.connectInject.cni }}
{{- with $namespace := (include "weft.settings" . | fromJson).inject.cniNamespace }}
{{- $name := printf "%s-cni" (include "weft.name" $) }}
{{- $proxies := $.Values.nodeProxy | default dict }}
{{- $metadata := dict "name" $name "labels" (include "weft.selector" (list $ "cni") | fromYaml) }}
apiVersion: v1
kind: ServiceAccount
metadata: {{ merge (dict "namespace" $namespace) $metadata | toJson }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{ toJson $metadata }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list, watch]}
  {{- if $proxies.enabled }}
  # The CA of the controller.
  - {apiGroups: [admissionregistration.k8s.io], resources: [mutatingwebhookconfigurations], resourceNames: [{{ include "weft.name" $ }}], verbs: [get]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{ toJson $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $namespace }}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{ merge (dict "namespace" $namespace) $metadata | toJson }}
spec:
  selector:
    matchLabels:
      {{- include "weft.selector" (list $ "cni") | nindent 6 }}
  template:
    metadata:
      {{- include "weft.labels" (list $ "cni") | nindent 6 }}
        weft.internal/inject: disabled
    spec:
      serviceAccountName: {{ $name }}
      # The agent starts whatever the state of the node's plugins is.
      hostNetwork: true
      {{- if $proxies.enabled }}
      # The agent finds pods by their processes, and the proxies look for the servers from the networks of the pods.
      hostPID: true
      dnsPolicy: ClusterFirstWithHostNet
      # With this, only root can read the agent's tokens.
      securityContext: {runAsUser: 0}
      {{- end }}
      {{- include "weft.placement" (list $ $cni) | nindent 6 }}
      containers:
        - name: agent
          {{- omit (include "weft.container" (list $ $cni) | fromYaml) "securityContext" | toYaml | nindent 10 }}
          command: [weft, k8s, cni, agent, --name={{ $name }}, "--node=$(NODE_NAME)", --log-level={{ $.Values.global.logLevel }}]
          {{- $arguments := list "--bin-dir=/host/bin" "--net-dir=/host/net" "--netns-dir=/host/netns" }}
          {{- if $proxies.enabled }}
          {{- $revision := printf "%s%s" (include "weft.settings" $) (toJson $proxies) | sha256sum | trunc 16 }}
          {{- $arguments = concat $arguments (list
            (printf "--controller=https://%s-controller.%s.svc" (include "weft.name" $) $.Release.Namespace) (printf "--revision=%s" $revision)
            (printf "--proxy-millicores=%d" (int $proxies.millicores)) (printf "--proxy-mebibytes=%d" (int $proxies.mebibytes))) }}
          {{- end }}
          args: {{ toJson $arguments }}
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            readOnlyRootFilesystem: true
            {{- if $proxies.enabled }}
            # To move the proxies out of this container.
            privileged: true
            {{- else }}
            # To write directories of other owners, to write rules, and to enter network namespaces.
            capabilities: {drop: [ALL], add: [DAC_OVERRIDE, NET_ADMIN, SYS_ADMIN]}
            seccompProfile: {type: RuntimeDefault}
            appArmorProfile: {type: Unconfined}
            seLinuxOptions: {type: spc_t}
            {{- end }}
          # The agent answers its plugin once the plugin and the rules have worked on this node.
          startupProbe:
            exec: {command: [/host/bin/{{ $name }}, --ping]}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 60
          volumeMounts:
            - {name: bin, mountPath: /host/bin}
            - {name: net, mountPath: /host/net}
            - {name: netns, mountPath: /host/netns, mountPropagation: HostToContainer}
            {{- if $proxies.enabled }}
            - {name: state, mountPath: /host/state}
            - {name: cgroup, mountPath: /host/cgroup}
            - {name: account, mountPath: /weft-account}
            {{- end }}
      volumes:
        {{- if $proxies.enabled }}
        - {name: state, hostPath: {path: {{ quote $proxies.stateDir }}, type: DirectoryOrCreate}}
        - {name: cgroup, hostPath: {path: /sys/fs/cgroup, type: Directory}}
        - {name: account, projected: {defaultMode: 256, sources: [{serviceAccountToken: {audience: weft, expirationSeconds: 600, path: token}}]}}
        {{- end }}
        - {name: bin, hostPath: {path: {{ quote $cni.cniBinDir }}, type: Directory}}
        - {name: net, hostPath: {path: {{ quote $cni.cniNetDir }}, type: Directory}}
        - {name: netns, hostPath: {path: {{ quote $cni.cniNetnsDir }}, type: DirectoryOrCreate}}
{{- end }}
