#!/usr/bin/env bash
# Tests unmodified Consul clients against agents: test.sh [HOST PORT]. The script starts its agents and stops them at the
# end. With an address, the libraries use that agent, which needs consul_enterprise_compatibility.
# The programs talk to client agents, or with VIA=server to servers. The libraries and the election talk to both.
# The script exits at the first error.
# QUICK=1 skips what takes minutes: generated clients, Vault, Nomad, Terraform with namespaces, the Go client's tests, traefik and Patroni.
# The clients are installed from their registries in fixed versions, once, into $WEFT_CACHE.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$here/../../../..
source "$root/scripts/env.sh"
export PYTHONDONTWRITEBYTECODE=1
weft=${WEFT_BIN:-$CARGO_TARGET_DIR/debug/weft}
work=$(mktemp -d)
agents=()
end() {
    local status=$?
    kill "${agents[@]}" 2>/dev/null || true
    wait
    [ "$status" = 0 ] || tail -n 20 "$work"/*.agent.log
    rm -rf "$work"
}
trap end EXIT

export VIA=${VIA:-client}
subnet=127.$((RANDOM % 254 + 1)).$((RANDOM % 256))
case $VIA in
    client) other_way=server main=$subnet.2 other=$subnet.1 ;;
    server) other_way=client main=$subnet.1 other=$subnet.2 ;;
    *) echo "VIA=$VIA: expected client or server" >&2; exit 2 ;;
esac
token=3f1c9a52-7d0e-4b6a-8c21-5e9d4f7a0b13
join_secret=$("$weft" keygen)

# Starts an agent, and waits until its node is in the catalog: start NAME ADDRESS FLAG...
start() {
    "$weft" agent --node "$1" --bind "$2" --client "$2" --encrypt "$join_secret" "${@:3}" >"$work/$1.agent.log" 2>&1 &
    agents+=($!)
    local deadline=$((SECONDS + 60))
    while [ "$SECONDS" -lt "$deadline" ]; do
        [[ $(curl -s --noproxy '*' "http://$2:8500/v1/health/node/$1?token=$token") != *passing* ]] || return 0
        sleep 0.2
    done
    echo "the agent $1 is not in the catalog after a minute" >&2
    return 1
}

enterprise=(--hcl 'consul_enterprise_compatibility = true')
start server "$subnet.1" --dev "${enterprise[@]}"
start client "$subnet.2" --data-dir "$work/client" --retry-join "$subnet.1" "${enterprise[@]}"
host=${1:-$main} port=${2:-8500}

PATH=$("$root/scripts/toolchains.sh" go node)
export GOPATH="$WEFT_CACHE/go" GOCACHE="$WEFT_CACHE/go-build" GOFLAGS=-modcacherw GOTOOLCHAIN=local
# Lints and builds a Go program: build FOLDER NAME [PACKAGE]
build() { (cd "$here/$1" && go vet ./... && go build -o "$work/$2" "${3:-.}"); }
folder() { mkdir "$work/$1.d" && echo "$work/$1.d"; }

python=$("$root/scripts/venv.sh" py-consul==1.9.0 schemathesis==4.32.5)
npm=consul@2.0.1
[ -e "$WEFT_CACHE/$npm/installed" ] || { npm install --silent --no-save --prefix "$WEFT_CACHE/$npm" $npm; touch "$WEFT_CACHE/$npm/installed"; }
build go api
for address in "$host:$port" "$other:8500"; do
    "$python/python" "$here/check.py" "${address%:*}" "${address##*:}"
    NODE_PATH=$WEFT_CACHE/$npm/node_modules node "$here/check.js" "${address%:*}" "${address##*:}"
    "$work/api" "$address"
done

build go esm ./esm
"$work/esm" "$host:$port"

build go entries ./entries
(cd "$(folder entries)" && "$weft" tls ca create >/dev/null && "$weft" tls cert create --server >/dev/null &&
    "$work/entries" "$host:$port" dc1-server-*-0.pem dc1-server-*-0-key.pem)

"$here/programs/run.sh" terraform

build go federation ./federation
federated=(--hcl 'primary_datacenter = "dc1"' --hcl 'acl { enabled = true  default_policy = "deny" }')
for number in 1 2; do
    start "s-dc$number" "$subnet.1$number" --server --bootstrap-expect 1 --datacenter "dc$number" --data-dir "$work/dc$number" \
        --retry-join-wan "$subnet.11" "${federated[@]}" --hcl "acl { tokens { initial_management = \"$token\" } }"
done
secondary=$subnet.12
if [ "$VIA" = client ]; then
    secondary=$subnet.13
    start c-dc2 "$secondary" --datacenter dc2 --data-dir "$work/c-dc2" --retry-join "$subnet.12" \
        "${federated[@]}" --hcl "acl { tokens { agent = \"$token\" } }"
fi
"$work/federation" "$secondary:8500" "$token"

build prometheus discovery
"$work/discovery" "$host:$port"

template=consul-template@v0.41.1
[ -x "$WEFT_CACHE/$template/consul-template" ] || GOBIN=$WEFT_CACHE/$template go install github.com/hashicorp/$template
python3 "$here/template.py" "$host:$port" "$WEFT_CACHE/$template/consul-template" "$(folder template)"

build go elect ./elect
for way in client server; do VIA=$way python3 "$here/elect.py" "$weft" "$work/elect" "$(folder "elect-$way")"; done

if [ -z "${QUICK:-}" ]; then
    "$here/generated/test.sh"
    for program in vault vault-ca vault-client nomad; do "$here/programs/run.sh" "$program"; done
    "$here/programs/run.sh" go-suite v1.32.1
    VIA=$other_way "$here/programs/run.sh" go-suite v1.35.0
    build traefik traefik
    "$work/traefik" "$host:$port"
    # PostgreSQL refuses to run as root, and the user postgres must be able to read Patroni's folder.
    chmod 711 "$work"
    "$([ -x /usr/bin/python3 ] && echo /usr/bin/python3 || echo python3)" -m venv "$work/patroni"
    "$work/patroni/bin/pip" install --quiet 'patroni[consul]==4.1.6' 'py-consul==1.9.0' 'psycopg[binary]==3.3.11'
    second=$main
    if [ "$VIA" = client ]; then
        second=$subnet.3
        start second "$second" --data-dir "$work/second" --retry-join "$subnet.1"
    fi
    python3 "$here/patroni.py" "$work/patroni/bin/patroni" "$(folder postgres)" "$main" "$second"
fi

"$here/schemathesis.sh" "$weft" plain 10
[ -n "${QUICK:-}" ] || "$here/schemathesis.sh" "$weft" problems 30
for agent in "${agents[@]}"; do kill -0 "$agent"; done
if grep panicked "$work"/*.agent.log; then exit 1; fi
