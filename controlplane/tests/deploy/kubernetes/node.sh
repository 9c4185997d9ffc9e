#!/usr/bin/env bash
# Controls the nodes of the cluster of cluster.sh: containerd, a kubelet and kube-proxy.
# usage: node.sh start NUMBER              the node has the files that it had before
#        node.sh stop NUMBER               as a power failure does
#        node.sh enter NUMBER COMMAND...
# Node 1 has the network of the control plane, and routes for the others. Node N is behind its link node-N, at 10.0.N.2.
set -Eeuo pipefail
source "$(dirname "$0")/../checks.sh"
action=${1:?expected start, stop or enter} number=${2:?expected the number of a node}
work=/run/cluster name=node-$number
disk=$work/$name

# Prints the arguments, one for IPv4 and one for IPv6, of the families of the cluster.
by_family() {
    local family chosen=()
    for family in ${FAMILIES//,/ }; do chosen+=("$([ "$family" = ipv4 ] && echo "$1" || echo "$2")"); done
    (IFS=,; echo "${chosen[*]}")
}

create_disk() {
    mkdir -p "$disk"/{cni,cni-bin,lib/{cni,containerd,kubelet}} $work/{cni,cni-bin}
    ln -s "$KUBERNETES_TOOLS"/{bridge,host-local,loopback} "$disk/cni-bin"
    cat >"$disk/cni/pods.conflist" <<JSON
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "pods", "isDefaultGateway": true, "hairpinMode": true, "ipam": {"type": "host-local",
   "ranges": [$(by_family "[{\"subnet\": \"10.244.$number.0/24\"}]" "[{\"subnet\": \"fd00:244:$number::/64\"}]")]}}]}
JSON
}

forward() {
    echo 1 | tee /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv6/conf/all/forwarding >/dev/null
}

connect() {
    ip netns add "$name"
    ip netns exec "$name" bash -c 'echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad'
    ip link add "$name" up type veth peer name eth0 netns "$name"
    ip -batch - <<IP
address add 10.0.$number.1/24 dev $name
address add fd00:0:$number::1/64 dev $name nodad
route add 10.244.$number.0/24 via 10.0.$number.2
route add fd00:244:$number::/64 via fd00:0:$number::2
IP
    ip -netns "$name" -batch - <<IP
link set lo up
link set eth0 up
address add 10.0.$number.2/24 dev eth0
address add fd00:0:$number::2/64 dev eth0
route add default via 10.0.$number.1
route add ::/0 via fd00:0:$number::1
IP
}

# This shell is process 1 of the node.
boot() {
    local directory image addresses
    hostname "$name"
    forward
    # containerd would judge the inherited mount, which is private.
    ! mountpoint -q /run/netns || umount --lazy /run/netns
    for directory in /run/{containerd,netns,weft-proxies} /var/log/{pods,containers}; do
        mkdir -p "$directory"
        mount -t tmpfs --make-shared tmpfs "$directory"
    done
    for directory in cni containerd kubelet; do
        mkdir -p /var/lib/$directory
        mount --bind --make-shared "$disk/lib/$directory" /var/lib/$directory
    done
    for directory in cni cni-bin; do mount --bind "$disk/$directory" $work/$directory; done
    containerd --config $work/containerd.toml >>"/var/log/containerd-$number.log" 2>&1 &
    until_ok ctr version
    if [ ! -e "$disk/has-images" ]; then
        for image in "$work"/images/*.tar ${IMAGES:+"$IMAGES"/*.tar}; do ctr --namespace k8s.io images import "$image"; done
        touch "$disk/has-images"
    fi
    addresses=$(by_family "10.0.$number.2" "fd00:0:$number::2")
    [ "$number" != 1 ] || addresses=$(by_family 10.0.0.1 fd00::1)
    kubelet --kubeconfig "$KUBECONFIG" --config $work/kubelet.yaml --node-ip "$addresses" >>"/var/log/kubelet-$number.log" 2>&1 &
    until_ok kubectl get node "$name"
    # With masquerading, the replies of a pod pass the node also if the module br_netfilter is not loaded.
    kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --cluster-cidr "$(by_family 10.244.0.0/16 fd00:244::/32)" \
        --oom-score-adj 0 --conntrack-max-per-core 0 --masquerade-all >>"/var/log/kube-proxy-$number.log" 2>&1 &
    wait
}

first_process() {
    tr -d ' ' <"/proc/$(<"$disk/pid")/task/$(<"$disk/pid")/children"
}

case $action in
    start)
        [ -d "$disk" ] || create_disk
        network=()
        [ "$number" = 1 ] || { connect; network=("--net=/run/netns/$name"); }
        nsenter "${network[@]}" unshare --mount --uts --pid --fork --kill-child --mount-proc --propagation private \
            "$0" boot "$number" </dev/null >>"/var/log/$name.log" 2>&1 &
        echo $! >"$disk/pid"
        ;;
    boot) boot ;;
    stop)
        [ "$number" != 1 ] || { echo "node 1 has the network of the control plane" >&2; exit 2; }
        ip link delete "$name"
        process=$(first_process)
        kill -KILL "$process"
        while [ -d "/proc/$process" ]; do sleep 0.1; done
        ip netns delete "$name"
        # The nodes share a kernel. Only the control groups without processes can be removed.
        rmdir /sys/fs/cgroup/{,*/}weft-proxies/*/ 2>/dev/null || true
        ;;
    enter) exec nsenter --target "$(first_process)" --mount --net --uts --pid "${@:3}" ;;
    *) echo "$action: expected start, stop or enter" >&2; exit 2 ;;
esac
