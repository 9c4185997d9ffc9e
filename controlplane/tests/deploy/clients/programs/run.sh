#!/usr/bin/env bash
# Tests weft with an unmodified program for Consul: run.sh terraform|vault|vault-ca|vault-client|nomad|go-suite [VERSION OF THE SUITE [TEST...]]
# The program finds weft as `consul`, and runs in namespaces whose only network is loopback. Nomad needs root.
# It talks to a client agent, or with VIA=server to a server. In vault-ca and vault-client, the servers call Vault.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
scripts=$here/../../../../../scripts
source "$scripts/env.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/bin"
for name in consul weft; do ln -s "${WEFT_BIN:-$CARGO_TARGET_DIR/debug/weft}" "$work/bin/$name"; done

# Compiles the tests of Consul's Go client into the folder $1, once.
build_suite() {
    [ ! -x "$1/watch.test" ] || return 0
    PATH=$("$scripts/toolchains.sh" go)
    export GOPATH="$WEFT_CACHE/go" GOCACHE="$WEFT_CACHE/go-build" GOFLAGS='-modcacherw -mod=mod' GOTOOLCHAIN=local
    rm -rf "$1"
    mkdir -p "$1"
    cd "$1"
    go mod init suite
    go get -t github.com/hashicorp/consul/api{,/watch}@"$2"
    go test -c -vet=off -o . github.com/hashicorp/consul/api{,/watch}
}

if [ "$1" = go-suite ]; then
    export PROGRAM=$WEFT_CACHE/go-suite-$2
    (build_suite "$PROGRAM" "$2")
    [ "${VIA:-client}" = server ] || ln -sf "$here/consul_with_client.py" "$work/bin/consul"
else
    PROGRAM=$("$scripts/hashicorp.sh" "${1%%-*}")
    export PROGRAM
fi
"$scripts/setup.sh" iproute2 openssl
if [ "$1" = nomad ]; then
    "$scripts/setup.sh" containernetworking-plugins iptables
elif [ "$1" = vault-ca ]; then
    TERRAFORM=$("$scripts/hashicorp.sh" terraform)
    export TERRAFORM
fi
case $1 in nomad | vault-ca) ln -s "$("$scripts/envoy.sh")" "$work/bin/envoy" ;; esac

namespaces=(--net --mount --pid --fork --kill-child --mount-proc)
[ "$(id -u)" = 0 ] || namespaces+=(--map-root-user)
cd "$work"
PATH=$work/bin:$PROGRAM/bin:$PATH:/usr/sbin PYTHONPATH=$here/.. TMPDIR=$work CHECKPOINT_DISABLE=1 \
    unshare "${namespaces[@]}" sh -c 'ip link set lo up && python3 -B "$@"' sh "$here/${1//-/_}.py" "${@:2}"
