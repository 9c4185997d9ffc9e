#!/usr/bin/env bash
# Runs the conformance suite of the Gateway API in a new cluster, and writes report.yaml and suite.log into
# $WEFT_CACHE/conformance/$PROXY. ONLY is a regular expression for the names of tests, PROFILES a list with commas.
# PROXY is the proxy of the Gateways, weft or envoy. With PROXY=node, the nodes run the proxies of the pods, and only the
# profiles of a mesh run. WEFT_BIN names another binary than the dev build.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/../../../../.."
source scripts/env.sh
export PROXY=${PROXY:-weft}
class=connectInject.apiGateway.managedGatewayClass
case $PROXY in
    weft | envoy)
        label=enabled values=$class.program=$PROXY profiles=GATEWAY-HTTP,GATEWAY-GRPC,GATEWAY-TLS,GATEWAY-TCP,MESH-HTTP,MESH-GRPC
        ;;
    node)
        label=node profiles=MESH-HTTP,MESH-GRPC
        values=nodeProxy.enabled=true,connectInject.cni.cniBinDir=/run/cluster/cni-bin,connectInject.cni.cniNetDir=/run/cluster/cni
        ;;
    *) echo "PROXY=$PROXY: expected weft, envoy or node" >&2; exit 2 ;;
esac
programs=$WEFT_CACHE/conformance
results=$programs/$PROXY
export IMAGES=$programs/images

build() (
    PATH=$(scripts/toolchains.sh go)
    export GOPATH="$WEFT_CACHE/go" GOCACHE="$WEFT_CACHE/go-build" GOFLAGS='-modcacherw -buildvcs=false'
    export GOTOOLCHAIN=local CGO_ENABLED=0
    # Optimizing the clients of Kubernetes would take longer than it saves.
    flags=(-gcflags 'all=-N -l -dwarf=false' -ldflags '-s -w')
    cd "$here"
    go vet "${flags[@]}" ./...
    go test "${flags[@]}" -vet=off -c -o "$programs/suite"
    go build "${flags[@]}" -o "$programs/" ./echo tool
    mkdir -p "$IMAGES"
    python3 -B echo_images.py "$programs" "$IMAGES"
)

install_weft() {
    "$WEFT_BIN" k8s install --set global.image=test/weft:1,global.imageEnvoy=test/envoy:1 --set "$values" \
        --set connectInject.allowPlainText=false,connectInject.allowByDefault=false \
        --set server.replicas=1,connectInject.replicas=1,$class.serviceType=ClusterIP,$class.resources.requests.cpu=10m \
        --set $class.deployment.defaultInstances=1,gatewayPods.terminationGracePeriodSeconds=30
    # The suite writes no intentions, and its calls must use mutual TLS.
    kubectl --namespace weft apply -f - <<'YAML'
apiVersion: weft.internal/v1alpha1
kind: ServiceIntentions
metadata: {name: all}
spec:
  destination: {name: "*", namespace: "*"}
  sources: [{name: "*", namespace: "*", action: allow}]
YAML
}

run_suite() {
    "$programs/suite" -test.v -test.parallel 4 -test.run "TestConformance/(${ONLY:-.})" --gateway-class weft \
        --conformance-profiles "${PROFILES:-$profiles}" \
        --namespace-labels "weft.internal/inject=$label" --cleanup-base-resources=false \
        --report-output "$results/report.yaml" --organization weft --project weft --url https://weft.internal \
        --contact weft --version "$("$WEFT_BIN" version | grep -om 1 '[0-9][0-9.]*' | sed -n 1p)" >"$results/suite.log" 2>&1
}

if [ "${1:-}" != in-cluster ]; then
    mkdir -p "$results"
    rm -f "$results/report.yaml"
    build
    WEFT_ENVOY=$(scripts/envoy.sh)
    export WEFT_ENVOY WEFT_BIN=${WEFT_BIN:-$CARGO_TARGET_DIR/debug/weft}
    exec "$here/../cluster.sh" node "$here/test.sh" in-cluster
fi

install_weft
status=0
run_suite || status=$?
grep -E '^ {0,4}--- (PASS|FAIL)' "$results/suite.log" || tail -n 30 "$results/suite.log"
[ $status = 0 ] || { kubectl get pods --all-namespaces; "$WEFT_BIN" k8s check || true; }
chmod a+r "$results/report.yaml"
grep -E '^(- core|  extended|  name|      (Passed|Failed)):' "$results/report.yaml"
echo "wrote $results/report.yaml and suite.log"
exit $status
