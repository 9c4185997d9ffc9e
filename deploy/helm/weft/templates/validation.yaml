{{/* Refuses values that cannot work. This file has no objects. Helm renders it first, because its name is the last one. */}}

{{/*
Lists the keys that values.yaml does not have, and the switches that are no booleans. Arguments: the values, their entry in
generated/values.yaml, their path.
*/}}
{{- define "weft.faults" -}}
{{- $known := index . 1 -}}
{{- $path := index . 2 -}}
{{- range $key, $value := first . -}}
{{- $entry := get $known $key -}}
{{- if not (hasKey $known $key) -}}
{{- printf "\n  %s%s: weft's chart has no such value" $path $key -}}
{{- else if kindIs "map" $entry -}}
{{- if kindIs "map" $value }}{{ include "weft.faults" (list $value $entry (printf "%s%s." $path $key)) }}
{{- else }}{{ printf "\n  %s%s: expected a map, found %v" $path $key $value }}{{ end -}}
{{- else if and (eq $entry "switch") (not (kindIs "bool" $value)) -}}
{{- printf "\n  %s%s: expected true or false, found %q" $path $key (toString $value) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- $values := deepCopy .Values -}}
{{- $known := .Files.Get "generated/values.yaml" | fromYaml -}}
{{/* A parent chart passes its own global values on. */}}
{{- if not .Chart.IsRoot }}{{ $_ := unset $values "global" }}{{ $_ = unset $values "enabled" }}{{ end -}}
{{- with include "weft.faults" (list $values $known "") }}{{ fail (printf "invalid values:%s" .) }}{{ end -}}

{{- /* With --reuse-values, the values of an earlier chart lack this map. */ -}}
{{- $proxies := .Values.nodeProxy | default dict -}}
{{- if and (not $proxies.enabled) (lookup "admissionregistration.k8s.io/v1" "ValidatingAdmissionPolicy" "" (printf "%s-probes" (include "weft.name" .))) -}}
{{- range (lookup "v1" "Pod" "" "").items -}}
{{- if eq (dig "metadata" "labels" "weft.internal/injected" "" .) "node" -}}
{{- fail (printf "nodeProxy.enabled: the pod %s/%s has a proxy of its node; take its namespace out of the mesh first" .metadata.namespace .metadata.name) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- $global := .Values.global -}}
{{- $hasServers := include "weft.hasServers" . -}}
{{- $hasClients := include "weft.hasClients" . -}}
{{- $isExternal := .Values.externalServers.enabled -}}
{{- $tls := $global.tls -}}
{{- $issues := or $hasClients (and $hasServers (not .Values.server.serverCert.secretName)) -}}
{{- $isForeignCertificate := or $isExternal .Values.server.serverCert.secretName -}}
{{- $isForeignAcl := or $isExternal (and $global.federation.joinToken.secretName (not $global.federation.enabled)) -}}
{{- $join := .Values.server.joinAddress -}}
{{- $joinPort := include "weft.joinPort" . | int -}}
{{- $address := `^(([\w-]+\.)*[a-zA-Z][\w-]*|((25[0-5]|(2[0-4]|1\d|[1-9]?)\d)\.){3}(25[0-5]|(2[0-4]|1\d|[1-9]?)\d)|\[[0-9a-fA-F:]+\])(:[1-9]\d{0,4})?$` -}}
{{- $webhookPort := dig "webhookPort" 8443 .Values.connectInject | int -}}
{{- $backup := .Values.server.snapshotAgent | default dict -}}
{{- range list
  (list (not $global.image) "global.image: expected the image of weft in your registry, which \"make image\" builds")
  (list (not (regexMatch "^[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?$" (toString $global.clusterName))) "global.clusterName: expected up to 32 lower-case letters, digits and '-'")
  (list (not (regexMatch "^[a-z0-9_-]+$" (toString $global.datacenter))) "global.datacenter: expected lower-case letters, digits, '-' and '_'")
  (list (not (has $global.logLevel (list "trace" "debug" "info" "warn" "error"))) "global.logLevel: expected trace, debug, info, warn or error")
  (list (and $hasServers $isExternal) "externalServers.enabled: set server.enabled to false")
  (list (not (or $hasServers $isExternal)) "server.enabled: without servers of its own, the cluster needs externalServers")
  (list (and $isExternal (not .Values.externalServers.hosts)) "externalServers.hosts: expected the addresses of the servers")
  (list (and $hasServers (lt (int .Values.server.replicas) 1)) "server.replicas: expected 1 or more")
  (list (gt (int .Values.server.bootstrapExpect) (int .Values.server.replicas)) "server.bootstrapExpect: expected at most server.replicas")
  (list (regexMatch "^[0-9]{0,6}$" (toString .Values.server.storage)) "server.storage: expected a size with a unit, such as 10Gi")
  (list (and $hasServers $hasClients .Values.server.exposeGossipAndRPCPorts (not (or .Values.client.nodeSelector .Values.client.affinity .Values.server.tolerations))) "server.exposeGossipAndRPCPorts: the servers and the client agents would need the same ports of a node; keep them apart with client.nodeSelector or client.affinity")
  (list (and $join (not (and (kindIs "string" $join) (regexMatch $address $join) (le $joinPort 65535)))) "server.joinAddress: expected HOST or HOST:PORT, such as weft.example, 10.0.0.5:30300 or [fd00::5]:8300")
  (list (and $join (not $hasServers)) "server.joinAddress: this cluster runs no servers: set join_addresses on the external ones")
  (list (not (has ((.Values.server.joinService).type | default "NodePort") (list "NodePort" "LoadBalancer" "ClusterIP"))) "server.joinService.type: expected NodePort, LoadBalancer or ClusterIP")
  (list (or (lt $webhookPort 1024) (gt $webhookPort 65535)) "connectInject.webhookPort: expected a port from 1024 to 65535")
  (list (and .Values.connectInject.hostNetwork (eq $webhookPort 10250)) "connectInject.webhookPort: with hostNetwork, port 10250 belongs to the kubelet")
  (list (and $backup.enabled (not $hasServers)) "server.snapshotAgent.enabled: back up external servers where they run")
  (list (and $backup.enabled (not (regexMatch "^([1-9][0-9]*[hms])+$" (toString $backup.interval)))) "server.snapshotAgent.interval: expected a duration such as 1h or 15m")
  (list (and $backup.enabled (not (regexMatch "^[0-9]+$" (toString $backup.retain)))) "server.snapshotAgent.retain: expected a number of snapshots")
  (list (and $backup.enabled (regexMatch "^[0-9]{0,6}$" (toString $backup.storage))) "server.snapshotAgent.storage: expected a size with a unit, such as 10Gi")
  (list (lt (int .Values.connectInject.replicas) 1) "connectInject.replicas: expected 1 or more")
  (list (and $tls.enabled $isForeignCertificate (not $tls.caCert.secretName)) "global.tls.caCert.secretName: expected the Secret with the CA of the servers' certificates")
  (list (and $tls.enabled $issues $tls.caCert.secretName (not $tls.caKey.secretName)) "global.tls.caKey.secretName: the controller needs the key of your CA to issue the certificates of agents")
  (list (and (not $tls.caCert.secretName) (or $tls.caKey.secretName (ne $tls.caCert.secretKey "tls.crt"))) "global.tls.caCert.secretName: expected the Secret with your CA")
  (list (and $global.acls.manageSystemACLs $isForeignAcl (not $global.acls.bootstrapToken.secretName)) "global.acls.bootstrapToken.secretName: expected the Secret with a management token of the existing servers")
  (list (and (or $hasServers $hasClients) (not $global.gossipEncryption.secretName) (or $isExternal (not $global.gossipEncryption.autoGenerate))) "global.gossipEncryption.secretName: expected the Secret with the join secret of the agents")
  (list (not (has .Values.connectInject.sidecarProxy.program (list "weft" "envoy"))) "connectInject.sidecarProxy.program: expected weft or envoy")
  (list (not (has .Values.syncCatalog.nodePortSyncType (list "ExternalOnly" "ExternalFirst" "InternalOnly"))) "syncCatalog.nodePortSyncType: expected ExternalOnly, ExternalFirst or InternalOnly")
  (list (not (has (.Values.connectInject.apiGateway.managedGatewayClass.program | default "envoy") (list "weft" "envoy"))) "connectInject.apiGateway.managedGatewayClass.program: expected weft or envoy")
  (list (not (has (.Values.meshGateway.program | default "envoy") (list "weft" "envoy"))) "meshGateway.program: expected weft or envoy")
  (list (and $proxies.enabled (not .Values.connectInject.enabled)) "nodeProxy.enabled: the proxies need connectInject.enabled")
  (list (and $proxies.enabled (or (lt (int $proxies.millicores) 10) (lt (int $proxies.mebibytes) 16))) "nodeProxy: expected numbers of at least 10 millicores and 16 mebibytes")
  (list (and (.Values.ingress).enabled (not (and .Values.connectInject.enabled .Values.connectInject.apiGateway.enabled))) "ingress.enabled: the gateway needs connectInject.enabled and connectInject.apiGateway.enabled")
  (list (and $global.federation.enabled (not (and $hasServers .Values.meshGateway.enabled))) "global.federation.enabled: a linked cluster needs server.enabled and meshGateway.enabled")
  (list (and .Values.meshGateway.enabled (not .Values.connectInject.enabled)) "meshGateway.enabled: the gateways need connectInject.enabled")
-}}
{{- if first . }}{{ fail (last .) }}{{ end -}}
{{- end -}}
