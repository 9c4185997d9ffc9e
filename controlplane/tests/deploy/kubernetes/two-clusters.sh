# Adds a second cluster to that of cluster.sh, and a kubeconfig with the contexts west and east. Each has a load balancer.
# shellcheck shell=bash
: "${here:?}"
PATH=$(dirname "$WEFT_BIN"):$PATH
cd "$(mktemp -d -p /run/cluster)" || exit

west() { kubectl --context west "$@"; }
east() { kubectl --context east "$@"; }

diagnose() {
    for cluster in west east; do
        $cluster get pods -A -o wide
        $cluster -n weft logs -l app.kubernetes.io/name=weft --prefix --tail 15
    done
}
trap '[ $? = 0 ] || diagnose' EXIT

env -C / "$here/cluster.sh" node bash -c 'echo started; sleep 7200' >east.log &
launcher=$!
patience=240 until_ok grep -q started east.log
second=$(tr -d ' ' <"/proc/$launcher/task/$launcher/children")

# connect PROCESS ADDRESS
connect() {
    nsenter --target "$1" --net sh -ec "ip address add $2/24 dev wan; ip link set wan up
        nft 'add table ip wan; add chain ip wan out { type nat hook postrouting priority 90; }; add rule ip wan out oifname wan masquerade'"
}
ip link add wan type veth peer name wan netns "$second"
connect 1 192.0.2.1
connect "$second" 192.0.2.2

# context NAME PROCESS ADDRESS
context() {
    local files=/proc/$2/root/run/cluster
    kubectl config set-cluster "$1" --server "https://$3:6443" --tls-server-name kubernetes.default.svc \
        --certificate-authority "$files/cert.pem" --embed-certs
    kubectl config set-credentials "$1" --token "$(cut -d, -f1 "$files/tokens.csv")"
    kubectl config set-context "$1" --cluster "$1" --user "$1"
}
export KUBECONFIG=$PWD/kubeconfig
context west 1 192.0.2.1 >/dev/null
context east "$second" 192.0.2.2 >/dev/null

# Gives each new Service of mesh gateways the cluster's address, at which kube-proxy then accepts its connections.
balance() {
    $1 get services -A --watch -l app.kubernetes.io/component=mesh-gateway --no-headers | while read -r namespace name _; do
        $1 -n "$namespace" patch service "$name" --subresource status -p "status: {loadBalancer: {ingress: [{ip: $2}]}}" || true
    done
}
balance west 192.0.2.1 >/dev/null 2>&1 &
balance east 192.0.2.2 >/dev/null 2>&1 &
