#!/usr/bin/env bash
# Follows the page "Connect machines to a cluster" under load, and replaces all server pods on the way. No call may fail.
# usage: cluster.sh node mixed.sh sidecars|node-proxies
set -Eeuo pipefail
here=$(cd "$(dirname "$0")" && pwd)
source "$here/../checks.sh"
disk=/run/cluster/machine
PATH=$(dirname "$WEFT_BIN"):$PATH
cd "$(mktemp -d -p /run/cluster)"

step() { sed -n "/^<!-- step: $1 -->/,/^\`\`\`\$/p" "$here/../../../../docs/book/kubernetes-machines.md" | sed '1,2d;$d' | grep .; }
operator() { step "$1" | bash -e; }
machine() { "$here/machine.sh" enter "$@"; }
on_machine() { step "$1" | machine bash -e; }

diagnose() {
    kubectl get pods -A -o wide
    kubectl -n shop get canaries.weft.internal -o yaml
    kubectl -n weft logs -l app.kubernetes.io/name=weft --prefix --tail 15
    tail -n 30 $disk/*.log
}
trap '[ $? = 0 ] || diagnose' EXIT

# deployment NAME SCRIPT [FIELDS OF THE CONTAINER]
deployment() {
    cat <<YAML
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: $1}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: $1}, spec: {selector: {matchLabels: {app: $1}}, template: {
  metadata: {labels: {app: $1}},
  spec: {serviceAccountName: $1, terminationGracePeriodSeconds: 10, containers: [{name: app, image: "test/app:1", args: ["$2"], ${3:-}}]}}}}
YAML
}
server() {
    deployment "$1" "echo pod >/tmp/index.html; httpd -p $2 -h /tmp; sleep 3600" \
        "ports: [{containerPort: $2}], readinessProbe: {httpGet: {port: $2}, periodSeconds: 2, timeoutSeconds: 10}"
}

# A script that prints a line for each call. After ten calls it resolves the name again, and opens a new connection.
load() { echo "for round in \$(seq 600); do curl -NfsS -m 10 --rate 5/s 'http://$1/?[1-10]' 2>&1; done"; }
calls() { if [ "$1" = web-billing ]; then kubectl -n shop logs deployment/web -c app; else cat "$1"; fi; }
has_calls() { [ "$(calls "$1" | wc -l)" -ge "$2" ]; }

# Checks that no call has failed, and who answers for billing now: holds machine|pod TEXT
holds() {
    local way total=0 failed=0
    for way in web-billing reports-billing reports-api; do
        until_ok has_calls $way $(($(calls $way | wc -l) + 15))
        calls $way >lines
        if grep -nvxE 'machine|pod' lines | sed "s/^/$way: /"; then failed=1; fi
        [ $way = reports-api ] || [ "$(tail -n 10 lines | sort -u)" = "$1" ]
        total=$((total + $(wc -l <lines)))
    done
    [ $failed = 0 ]
    say "$2: none of $total calls has failed"
}

case $1 in
    sidecars) label=enabled values=connectInject.hostNetwork=true,connectInject.webhookPort=9443 ;;
    node-proxies) label=node values=nodeProxy.enabled=true ;;
    *) echo "$1: expected sidecars or node-proxies" >&2; exit 2 ;;
esac
bash -ec "$(step address) --set $values,global.image=test/weft:1,server.affinity=null,connectInject.replicas=1 \
    --set connectInject.allowPlainText=false,connectInject.allowByDefault=false \
    --set connectInject.cni.cniBinDir=/run/cluster/cni-bin,connectInject.cni.cniNetDir=/run/cluster/cni" >/dev/null

# The Service api has another name than its pods' account, and no pod has the port of billing.
kubectl create namespace shop
kubectl label namespace shop weft.internal/inject=$label
kubectl -n shop apply -f - <<YAML
$(server backend 9000)
---
{apiVersion: v1, kind: Service, metadata: {name: api}, spec: {selector: {app: backend}, ports: [{name: http, port: 81, targetPort: 9000}]}}
---
{apiVersion: weft.internal/v1alpha1, kind: ServiceIntentions, metadata: {name: backend},
  spec: {destination: {name: backend}, sources: [{name: reports, action: allow}]}}
YAML
operator service

"$here/machine.sh" start
mkdir $disk/www
cp "$KUBERNETES_TOOLS/busybox" $disk/bin
echo machine >$disk/www/index.html
"$here/machine.sh" enter setpriv --reuid billing busybox httpd -f -p 8080 -h $disk/www &
billing=$!
operator token
machine tee /etc/weft.d/join.token <join.token >/dev/null
on_machine join
until_ok prints '^machine' on_machine call
until_ok machine runuser -u reports -- curl -fsS -m 5 http://api.shop.svc.cluster.local:81
prints '^403$' machine runuser -u billing -- curl -s -m 10 -o /dev/null -w '%{http_code}' http://api.shop.svc.cluster.local:81

machine runuser -u reports -- sh -c "$(load billing.shop.svc.cluster.local)" >reports-billing 2>&1 &
machine runuser -u reports -- sh -c "$(load api.shop.svc.cluster.local:81)" >reports-api 2>&1 &
deployment web "$(load billing)" | kubectl -n shop apply -f -
kubectl -n shop rollout status deployment --timeout 3m
holds machine "pods and the machine call each other"

kubectl -n weft scale statefulset weft-server --replicas 0
kubectl -n weft wait --for delete pods -l app.kubernetes.io/component=server --timeout 2m
holds machine "without servers"
kubectl -n weft scale statefulset weft-server --replicas 3
kubectl -n weft rollout status statefulset weft-server --timeout 3m

# Only a machine that has found the new servers learns the address of this new pod.
previous=$(kubectl -n shop get pods -l app=backend -o name)
kubectl -n shop rollout restart deployment backend
kubectl -n shop wait --for delete "$previous" --timeout 3m
holds machine "with new server pods"

server billing 8080 >billing.yaml
operator canary
holds pod "after the canary"

operator keep
kill $billing
on_machine retire
holds pod "without the machine's instance"
weft k8s check

kill -KILL "$(<$disk/weft.pid)"
until_ok prints 'warn +no machine has lost the servers' weft k8s check --no-probes
