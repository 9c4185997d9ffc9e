#!/usr/bin/env bash
# Follows the page "Link two clusters" under calls. The second cluster runs inside the first, with the same node, pod and
# Service addresses. Only their load balancers reach each other.
# usage: NODES=1 FAMILIES=ipv4 cluster.sh node link.sh running|empty      whether east has a mesh before the link
set -Eeuo pipefail
here=$(cd "$(dirname "$0")" && pwd)
source "$here/../checks.sh"
source "$here/two-clusters.sh"

step() { sed -n "/^<!-- step: $1 -->/,/^\`\`\`\$/p" "$here/../../../../docs/book/kubernetes-clusters.md" | sed '1,2d;$d' | grep .; }
operator() { step "$1" | bash -e; }

# deployment NAME ACCOUNT SCRIPT [ANNOTATIONS]
deployment() {
    cat <<YAML
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: $2}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: $1}, spec: {selector: {matchLabels: {app: $1}}, template: {
  metadata: {labels: {app: $1}, annotations: {${4:-}}},
  spec: {serviceAccountName: $2, terminationGracePeriodSeconds: 5, containers: [{name: app, image: "test/app:1", args: ["$3"],
    ports: [{containerPort: 8080}], readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 10}}]}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: $1}, spec: {selector: {app: $1}, ports: [{name: http, port: 80, targetPort: 8080}]}}
YAML
}
serve() { echo "echo $1 >/tmp/index.html; httpd -p 8080 -h /tmp"; }

# Both clusters get the same manifests. The pods of api and other share an identity, so only the Service tells them apart.
deploy() {
    local load="until curl -fs -m 2 http://api; do sleep 1; done; for round in \$(seq 900); do curl -NfsS -m 10 --rate 5/s 'http://api/?[1-10]' 2>&1; done"
    "$1" create namespace shop
    "$1" label namespace shop weft.internal/inject=enabled
    "$1" -n shop apply -f - >/dev/null <<YAML
$(deployment api backend "$(serve "$1"); sleep 3600")
$(deployment other backend "$(serve other); sleep 3600")
$(deployment web web "$(serve web); $load")
$(deployment envoy envoy "$(serve envoy); $load" 'weft.internal/proxy: envoy')
---
{apiVersion: weft.internal/v1alpha1, kind: ServiceIntentions, metadata: {name: web},
  spec: {destination: {name: web}, sources: [{name: envoy, action: deny}]}}
YAML
    "$1" -n shop rollout status deployment --timeout 4m >/dev/null
}

declare -A judged
calls() { "$1" -n shop logs "deployment/$2" -c app | tail -n "+$((${judged[$1-$2]:-0} + 1))"; }
answers() { [ "$(calls "$1" "$2" | tail -n 15 | grep -cx "$3")" = 15 ]; }

# Waits until a cluster answers the calls in another, and checks those since the last time: holds CALLING ANSWERING TEXT [FAILURES]
holds() {
    local caller failed
    for caller in web envoy; do
        until_ok answers "$1" $caller "$2"
        calls "$1" $caller >lines
        failed=$(grep -cvxE 'west|east' lines || true)
        say "$3: $failed of $(wc -l <lines) calls of $caller in $1 have failed"
        grep -nvxE 'west|east' lines || true
        [ "$failed" -le "${4:-0}" ]
        judged[$1-$caller]=$((${judged[$1-$caller]:-0} + $(wc -l <lines)))
    done
}
token() { "$1" -n weft get secret "weft-$2-acl-token" -o 'go-template={{.data.token | base64decode}}'; }
with_token() { "$1" -n weft exec weft-server-0 -- weft "${@:3}" --token "$2"; }
from() { "$1" -n shop exec "deployment/$2" -c app -- curl -sS -m 5 "http://$3"; }

cat >small.yaml <<YAML
{global: {image: "test/weft:1", imageEnvoy: "test/envoy:1"}, server: {replicas: 1}, connectInject: {replicas: 1}}
YAML
weft k8s install --context west -f small.yaml >/dev/null
deploy west
case $1 in
    running)
        weft k8s install --context east -f small.yaml --set global.datacenter=east >/dev/null
        deploy east
        operator link
        holds east east "the join" 15
        ;;
    empty)
        echo '{server: {affinity: null}}' >east.yaml
        weft k8s link west east --secondary-values east.yaml
        deploy east
        ;;
    *) echo "$1: expected running or empty" >&2; exit 2 ;;
esac
holds west west "the link"

# East has no token that manages the primary.
management=$(token west bootstrap | base64)
prints "$management" west get secrets -A -o yaml
prints_no "$management" east get secrets -A -o yaml
with_token west "$(token west bootstrap)" acl token list >/dev/null
fails_with 'ACL not found' with_token west "$(token east bootstrap)" acl token list
fails_with 'Permission denied' with_token west "$(token east controller)" acl token list
until_ok prints 'kubernetes-viewer' weft acl token list --context east

# A link that cannot work changes nothing.
weft k8s link west east --node-port 30443 --dry-run | grep 'apply the given node port'
fails_with 'valid ports' weft k8s link west east --node-port 443
kubectl config set-context twin --cluster west --user west >/dev/null
fails_with 'lead to the same one' weft k8s link west twin --dry-run
fails_with 'is named east already' weft k8s link west east --name north

# A resource of east may name a service that runs only on a machine of dc1.
with_token west "$(token west bootstrap)" services register --name ledger
warnings_about() {
    east -n shop apply --dry-run=server -f - 2>&1 >/dev/null <<YAML
{apiVersion: weft.internal/v1alpha1, kind: ServiceIntentions, metadata: {name: trial},
  spec: {destination: {name: envoy}, sources: [{name: $1, namespace: default, action: allow}]}}
YAML
}
is_known() { local warnings; warnings=$(warnings_about "$1") && [ -z "$warnings" ]; }
until_ok prints 'no machine runs as nobody' warnings_about nobody
until_ok is_known ledger

until_ok prints '^east$' operator call
until_ok prints '^west$' from east envoy api-dc1
prints '^other$' from west envoy other-east
until_ok prints '^web$' from west other web-east
prints 'denied' from west envoy web-east
for cluster in west east; do $cluster -n shop wait --for condition=Synced serviceintentions/web; done

operator annotate
operator stop
holds west east "the failover"
until_ok prints 'No resources' west -n shop get pods -l app=api
holds west east "without local pods"
until_ok operator check
operator start
holds west west "the return"
until_ok operator check

until_ok weft k8s check --context east --no-probes
west -n weft scale statefulset weft-server --replicas 0
until_ok fails_with 'fail +the links to other datacenters work' weft k8s check --context east --no-probes
east -n shop rollout restart deployment other
east -n shop rollout status deployment other --timeout 2m
west -n weft scale statefulset weft-server --replicas 1
until_ok operator check

for cluster in west east; do $cluster -n weft scale deployment weft-mesh-gateway --replicas 0; done
for cluster in west east; do until_ok fails_with 'fail +the links' weft k8s check --context $cluster --no-probes; done
for cluster in west east; do $cluster -n weft scale deployment weft-mesh-gateway --replicas 2; done
until_ok operator check

# The test calls of the link have left no errors behind.
weft stat --context west --datacenter east

for cluster in west east; do prints '^shop ' $cluster get services -A -l weft.internal/remote; done
with_token west "$(token east controller)" acl token read --self >/dev/null
with_token east "$(token west bootstrap)" acl token read --self >/dev/null

# The detachment works from either side.
[ "$1" = running ] && side=west || side=east
step undo | sed "s/detach east --context west/detach east --context $side/" | bash -e >undo.log
for cluster in west east; do
    holds $cluster $cluster "the detachment"
    prints 'No resources' $cluster get services -A -l weft.internal/remote
    until_ok prints '^web$' from $cluster other web
    prints denied from $cluster envoy web
done
fails_with 'ACL not found' with_token west "$(token east controller)" acl token read --self
fails_with 'ACL not found' with_token east "$(token west bootstrap)" acl token read --self
until_ok operator check

# The clusters link again as with GitOps, and in the other direction.
for cluster in east west; do
    weft k8s link east west --manifests >manifests.yaml || [ $? = 2 ]
    $cluster apply -f manifests.yaml
    $cluster -n weft get configmap weft-link -o 'jsonpath={.data.values\.yaml}' >values.yaml
    weft k8s install --context $cluster -f values.yaml --wait 0s >/dev/null
    $cluster -n weft rollout status statefulset --timeout 3m
done
weft k8s link east west --manifests
until_ok prints '^east$' operator call
holds east east "the second link"
