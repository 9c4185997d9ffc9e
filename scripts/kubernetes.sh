#!/usr/bin/env bash
# Prints the folder of the programs of the Kubernetes test cluster: Kubernetes itself, kubectl, Helm and CoreDNS from
# conda-forge; etcd, containerd, runc, the CNI plugins and BusyBox from Debian; and the definitions of the Gateway API from
# its Go module. They are downloaded once into $WEFT_CACHE. The Debian packages are unpacked and not installed, because
# their installation starts services.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

conda_packages=(
    kubernetes-server-1.34.3-h6950dcc_0.conda:631a0431adb3dde7c9599b4dc0f8b8b2c53d2c7bb3b1dc558f66adef0024c907
    kubernetes-node-1.34.3-h6950dcc_0.conda:d1f62e267993e810823d9feecd9937b0295115d285a703e345630a9df4131c16
    kubernetes-client-1.34.3-h6950dcc_0.conda:1d64241b9bc5bd6513094543b98e19ce80918b9df392cee6e001aebaafadcc8e
    kubernetes-helm-4.2.0-h519d9b9_0.conda:3ffe57d53a8e727ac8c896efad0c2cd334bda2aa9d79332a0b63beccbbff693b
    coredns-1.8.4-ha8f183a_0.tar.bz2:c08a38880c25d4e5ac2be81f308530d3be55a25b7ee6cbeea67552a449273c7e
)
gateway_api=v1.6.3:7c5d0a931d6ffb3e08ac4d5318969faaa6acf25a40ad13cc5978c22117e9b64b
definitions=(gatewayclasses gateways httproutes grpcroutes tlsroutes tcproutes backendtlspolicies referencegrants)
debian_packages=(etcd-server containerd runc containernetworking-plugins busybox-static)

tools=$WEFT_CACHE/kubernetes-$(echo "${conda_packages[*]} $gateway_api ${definitions[*]} ${debian_packages[*]}" | sha256sum | cut -c -8)
if [ ! -d "$tools" ]; then
    echo "fetching Kubernetes into $tools" >&2
    [ "$(uname -m)" = x86_64 ] || { echo "the Kubernetes test cluster needs an x86-64 machine" >&2; exit 1; }
    scripts/packages.sh bind9-dnsutils bzip2 ca-certificates curl iproute2 libseccomp2 mount nftables openssl python3 unzip zstd
    mkdir -p "$WEFT_CACHE"
    work=$(mktemp -d "$WEFT_CACHE/kubernetes.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    scripts/conda.sh "$work/unpacked" "${conda_packages[@]}"
    cd "$work"
    mkdir -p lists/partial tools
    options=(-qq -o APT::Sandbox::User=root -o "Dir::State::Lists=$work/lists")
    { apt-get "${options[@]}" update && apt-get "${options[@]}" download "${debian_packages[@]}"; } >&2
    for file in *.deb; do dpkg -x "$file" unpacked; done
    for program in kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubelet kubectl helm coredns \
        etcd containerd containerd-shim-runc-v2 ctr runc bridge host-local loopback busybox; do
        mv "$(find unpacked/{bin,usr/bin,usr/sbin,usr/lib/cni} -type f -name "$program" -print -quit)" "tools/$program"
    done
    curl -sSfL --retry 3 -o gateway-api.zip "https://proxy.golang.org/sigs.k8s.io/gateway-api/@v/${gateway_api%:*}.zip"
    echo "${gateway_api#*:}  gateway-api.zip" | sha256sum --check --quiet >&2
    for kind in "${definitions[@]}"; do
        unzip -q -j gateway-api.zip "*/config/crd/standard/*_$kind.yaml" -d tools/gateway-api
    done
    mv tools "$tools"
fi
echo "$tools"
