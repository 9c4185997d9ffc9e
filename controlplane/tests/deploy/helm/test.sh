#!/usr/bin/env bash
# Renders the chart with each file of values in values/, and compares the objects with NAME.golden.yaml; UPDATE_GOLDEN=1 writes
# these files. Then checks that the chart refuses values that cannot work. Needs helm on PATH, and no cluster.
set -euo pipefail
cd "$(dirname "$0")"
chart=../../../../deploy/helm/weft

render() {
    helm template weft $chart --namespace weft --kube-version 1.30.0 --set connectInject.installCRDs=false \
        --api-versions gateway.networking.k8s.io/v1 "$@"
}

for values in values/*.yaml; do
    [[ $values != *.golden.yaml ]] || continue
    golden=${values%.yaml}.golden.yaml
    # The rules of the roles are in generated/rights.yaml, and the tests with a cluster run with them.
    objects=$(render --values "$values" | sed '/^# Source: /d; /^$/d; /^  - {"apiGroups"/d')
    [ -z "${UPDATE_GOLDEN:-}" ] || echo "$objects" >"$golden"
    diff -u "$golden" - <<<"$objects"
done
helm lint --quiet --kube-version 1.30.0 --values values/default.yaml $chart

while IFS='|' read -r values expected; do
    if error=$(render --values values/default.yaml --set "$values" 2>&1) || [[ $error != *"$expected"* ]]; then
        echo "--set $values: expected an error with \"$expected\", found: ${error:0:300}" >&2
        exit 1
    fi
done <<'CASES'
global.image=|global.image: expected the image
server.replica=1|server.replica: weft's chart has no such value
global.enableConsulNamespaces=true|global.enableConsulNamespaces: weft's chart has no such value
global.tls.enabled=no|global.tls.enabled: expected true or false
connectInject.enforceNameOwners=yes|connectInject.enforceNameOwners: expected true, false or null
global.clusterName=Shop|global.clusterName: expected
server.enabled=false|needs externalServers
externalServers.enabled=true|set server.enabled to false
server.serverCert.secretName=own|global.tls.caCert.secretName
global.tls.caCert.secretName=own|global.tls.caKey.secretName
global.federation.joinToken.secretName=own|global.acls.bootstrapToken.secretName
global.federation.enabled=true|a linked cluster needs server.enabled and meshGateway.enabled
client.enabled=true,server.exposeGossipAndRPCPorts=true|the same ports of a node
meshGateway.program=haproxy|meshGateway.program: expected weft or envoy
server.limits.recommended=yes|server.limits.recommended: expected true, false or null
server.joinAddress=https://weft.example|server.joinAddress: expected HOST or HOST:PORT
server.joinAddress=10.0.0.256|server.joinAddress: expected HOST or HOST:PORT
server.joinAddress=weft.example:70000|server.joinAddress: expected HOST or HOST:PORT
server.joinService.type=Headless|server.joinService.type: expected
connectInject.webhookPort=443|connectInject.webhookPort: expected a port
connectInject.webhookPort=10250,connectInject.hostNetwork=true|belongs to the kubelet
server.snapshotAgent.enabled=true,server.snapshotAgent.interval=daily|server.snapshotAgent.interval: expected a duration
server.storage=10|server.storage: expected a size
server.extraConfig=oops|server.extraConfig: expected a JSON object
server.tolerations=a: b: c|expected YAML
CASES
echo "the chart renders as expected"
