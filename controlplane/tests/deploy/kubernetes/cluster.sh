#!/usr/bin/env bash
# Starts a Kubernetes cluster for tests, runs a command with KUBECONFIG, kubectl and helm, and ends the cluster.
# usage: cluster.sh api COMMAND...     the API server alone. Tests write the objects that controllers and kubelets would
#        cluster.sh node COMMAND...    also the controllers and two nodes that run pods, with images of WEFT_BIN and WEFT_ENVOY
# FAMILIES is ipv4,ipv6 (the default), ipv6,ipv4, ipv4 or ipv6. NODES is the number of nodes, IMAGES a folder with more images.
# The cluster needs root. It has namespaces of its own, so that no process, mount or network is left behind.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
kind=${1:?expected api or node}
shift

if [ $$ != 1 ]; then
    tools=$("$here/../../../../scripts/kubernetes.sh")
    as_root=()
    if [ "$(id -u)" != 0 ]; then
        echo "starting the test cluster with sudo, in namespaces of its own" >&2
        as_root=(sudo --preserve-env)
    fi
    [ "$kind" != node ] || "${as_root[@]}" "$here/delegate-cgroups.sh"
    namespaces=(--mount --net --uts --pid)
    [ -e /sys/fs/cgroup/cgroup.controllers ] || namespaces+=(--cgroup)
    exec "${as_root[@]}" env KUBERNETES_TOOLS="$tools" PATH="$tools:$PATH:/usr/sbin" \
        unshare "${namespaces[@]}" --fork --kill-child --mount-proc --propagation private "$0" "$kind" "$@"
fi

# containerd would judge the machine's /run/netns, which is private here, even if another mount hides it.
while mountpoint -q /run/netns; do umount --lazy /run/netns; done

# In this mount namespace, the cluster's files replace those of the machine below /run and /var/log.
mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/log
work=/run/cluster
mkdir "$work"
export FAMILIES=${FAMILIES:-ipv4,ipv6}
address=10.0.0.1 host=10.0.0.1
[[ $FAMILIES == ipv4* ]] || address=fd00::1 host='[fd00::1]'
services=${FAMILIES/ipv4/10.96.0.0/16}
services=${services/ipv6/fd00:96::/112}
echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
ip -batch - <<IP
link set lo up
link add eth0 up type bridge
address add 10.0.0.1/24 dev eth0
address add fd00::1/64 dev eth0
route add default dev eth0
route add ::/0 dev eth0
IP
hostname node-1

start() {
    { "$@" || touch $work/failed; } >"/var/log/$1.log" 2>&1 &
}

# Repeats a command until it succeeds. After two minutes, or when a program of the cluster has failed, prints the logs
# of the cluster and fails.
await() {
    local end=$((SECONDS + 120))
    until "$@" >/dev/null 2>&1; do
        if [ $SECONDS -ge $end ] || [ -e $work/failed ]; then
            tail -n 5 /var/log/*.log >&2
            echo "the cluster did not start: $1 fails" >&2
            exit 1
        fi
        sleep 0.2
    done
}

start_api_server() {
    local key=(-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes) token
    openssl req -x509 "${key[@]}" -days 2 -subj /CN=kubernetes -keyout $work/key.pem -out $work/cert.pem \
        -addext "subjectAltName=IP:$address,IP:10.96.0.1,IP:fd00:96::1,DNS:kubernetes.default.svc" \
        -addext basicConstraints=critical,CA:FALSE 2>/dev/null
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >$work/tokens.csv
    start etcd --data-dir $work/etcd --unsafe-no-fsync
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $address --allow-privileged \
        --tls-cert-file $work/cert.pem --tls-private-key-file $work/key.pem --token-auth-file $work/tokens.csv \
        --kubelet-preferred-address-types InternalIP --authorization-mode RBAC --service-cluster-ip-range "$services" \
        --service-account-issuer https://kubernetes.default.svc --service-account-key-file $work/cert.pem \
        --service-account-signing-key-file $work/key.pem
    export KUBECONFIG=$work/kubeconfig HELM_CACHE_HOME=$work/helm HELM_CONFIG_HOME=$work/helm HELM_DATA_HOME=$work/helm
    export KUBECACHEDIR=$work/kubectl
    (umask 077; cat >$KUBECONFIG) <<YAML
apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: admin}}]
clusters: [{name: test, cluster: {server: "https://$host:6443", certificate-authority: $work/cert.pem}}]
users: [{name: admin, user: {token: "$token"}}]
YAML
    await curl -sSf --cacert $work/cert.pem -H "Authorization: Bearer $token" "https://$host:6443/readyz"
}

start_api_server
kubectl create -f "$KUBERNETES_TOOLS/gateway-api" >/dev/null
case $kind in
    api) ;;
    node) source "$here/nodes.sh" ;;
    *) echo "$kind: expected api or node" >&2; exit 1 ;;
esac
"$@"
