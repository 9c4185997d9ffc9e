# The part of cluster.sh that starts the controllers, the scheduler, DNS and the nodes.
# shellcheck shell=bash
: "${here:?}" "${work:?}" "${address:?}"

python3 -B "$here/images.py" "${WEFT_BIN:?expected the weft binary}" "${WEFT_ENVOY:?expected the Envoy binary}" \
    "$KUBERNETES_TOOLS/busybox" "$work"/images

# The kubelet sets these parameters of the whole kernel unless they already have its values. It gets copies instead.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    echo "${setting#*=}" >"$work/${setting//\//.}"
    mount --bind "$work/${setting//\//.}" "/proc/sys/${setting%=*}"
done
# The kubelet writes below /var/lib whatever its flags say. An overlay keeps these files from the machine.
mkdir "$work"/{upper,overlay}
mount -t overlay -o lowerdir=/var/lib,upperdir="$work"/upper,workdir="$work"/overlay overlay /var/lib

# With version 1 of control groups, new mounts put the containers below the groups of the caller, within its limits.
while read -r target options; do
    umount --lazy "$target"
    mount -t cgroup -o "$options" cgroup "$target"
done < <(findmnt --noheadings --list --types cgroup --output TARGET,FS-OPTIONS)

# Control groups outlive all namespaces, so the cluster removes those of its containers itself. This shell is process 1
# of the cluster's namespace, so that "kill -1" reaches only processes of the cluster.
remove_control_groups() {
    exec 2>/dev/null
    kill -KILL -1 || true
    wait
    for _ in {1..50}; do
        find /sys/fs/cgroup/{,*/}{k8s.io,weft-proxies} -depth -type d -delete 2>/dev/null || true
        [ -n "$(ls -d /sys/fs/cgroup/{,*/}{k8s.io,weft-proxies})" ] || return 0
        sleep 0.1
    done >/dev/null
}
trap remove_control_groups EXIT
trap 'exit 1' INT TERM

cat >"$work"/containerd.toml <<TOML
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "test/pause:1"
disable_apparmor = true
restrict_oom_score_adj = true
cni = { bin_dir = "$work/cni-bin", conf_dir = "$work/cni" }
[plugins."io.containerd.internal.v1.opt"]
path = "$work/opt"
TOML
cat >"$work"/kubelet.yaml <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: ["$address"]
clusterDomain: cluster.local
resolvConf: ""
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
failCgroupV1: false
makeIPTablesUtilChains: false
oomScoreAdj: 0
evictionHard: {memory.available: 1Mi}
nodeStatusUpdateFrequency: 4s
nodeLeaseDurationSeconds: 16
imageGCHighThresholdPercent: 100
crashLoopBackOff: {maxContainerRestartPeriod: 2s}
featureGates: {KubeletCrashLoopBackOffMax: true}
YAML
cat >"$work"/Corefile <<DNS
. {
    bind $address
    kubernetes cluster.local {
        kubeconfig $KUBECONFIG test
        ttl 1
    }
}
DNS

# Kubernetes notices a lost node after 20 seconds instead of 50.
start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 --node-monitor-grace-period 20s \
    --service-account-private-key-file "$work"/key.pem --root-ca-file "$work"/cert.pem
start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
start coredns -conf "$work"/Corefile
for number in $(seq "${NODES:-2}"); do "$here/node.sh" start "$number"; done
# Volumes for servers, in the default class.
for number in {1..12}; do
    mkdir "$work/volume-$number"
    cat <<YAML
{apiVersion: v1, kind: PersistentVolume, metadata: {name: volume-$number}, spec: {
  storageClassName: local, capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce], local: {path: $work/volume-$number},
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}}
YAML
done | cat - <(cat <<'YAML'
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
  metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}
YAML
) | sed 's/^{apiVersion/---\n&/' | kubectl create -f - >/dev/null
for number in $(seq "${NODES:-2}"); do await kubectl wait --for condition=Ready "node/node-$number" --timeout 5s; done
