#!/usr/bin/env bash
# Tests unmodified Consul clients against an agent: test.sh [HOST PORT]. Without an address, the script starts an agent
# and stops it at the end; another agent needs consul_enterprise_compatibility.
# The script exits at the first error.
# QUICK=1 skips what takes minutes: Vault, Nomad, Terraform with namespaces, the Go client's tests, traefik and Patroni.
# Requires python3, node with npm, and go. The clients are installed from their registries in fixed versions, once,
# into $WEFT_CACHE.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$here/../../../..
source "$root/scripts/env.sh"
export PYTHONDONTWRITEBYTECODE=1
weft=${WEFT_BIN:-$CARGO_TARGET_DIR/debug/weft}
work=$(mktemp -d)
agent='' datacenters=()
end() {
    kill $agent "${datacenters[@]}" 2>/dev/null || true
    rm -rf "$work"
}
trap end EXIT

host=${1:-127.0.0.1} port=${2:-18500}
if [ $# -eq 0 ]; then
    "$weft" agent --dev --http-port "$port" --grpc-port 18502 --dns-port 18600 \
        --server-port 18300 --hcl 'consul_enterprise_compatibility = true' >"$work/agent.log" 2>&1 &
    agent=$!
    tries=0
    until python3 -c "import socket; socket.create_connection(('$host', $port), 1)" 2>/dev/null; do
        tries=$((tries + 1))
        [ "$tries" -lt 60 ] || { cat "$work/agent.log"; exit 1; }
        sleep 0.5
    done
fi

go=$("$root/scripts/go.sh")
export GOPATH="$WEFT_CACHE/go" GOCACHE="$WEFT_CACHE/go-build" GOFLAGS=-modcacherw GOTOOLCHAIN=local
# Lints and builds a Go program: build FOLDER NAME [PACKAGE]
build() { (cd "$here/$1" && "$go" vet ./... && "$go" build -o "$work/$2" "${3:-.}"); }
folder() { mkdir "$work/$1.d" && echo "$work/$1.d"; }

python=$("$root/scripts/venv.sh" py-consul==1.8.0 schemathesis==4.32.5)
"$python/python" "$here/check.py" "$host" "$port"

npm=consul@2.0.1
[ -e "$WEFT_CACHE/$npm/installed" ] || { npm install --silent --no-save --prefix "$WEFT_CACHE/$npm" $npm; touch "$WEFT_CACHE/$npm/installed"; }
NODE_PATH=$WEFT_CACHE/$npm/node_modules node "$here/check.js" "$host" "$port"

build go api
"$work/api" "$host:$port"

build go esm ./esm
"$work/esm" "$host:$port"

build go entries ./entries
(cd "$(folder entries)" && "$weft" tls ca create >/dev/null && "$weft" tls cert create --server >/dev/null &&
    "$work/entries" "$host:$port" dc1-server-*-0.pem dc1-server-*-0-key.pem)

"$here/programs/run.sh" terraform

build go federation ./federation
token=3f1c9a52-7d0e-4b6a-8c21-5e9d4f7a0b13
subnet=127.$((RANDOM % 254 + 1)).$((RANDOM % 256))
for number in 1 2; do
    "$weft" agent --server --bootstrap-expect 1 --datacenter "dc$number" --node "s-dc$number" \
        --bind "$subnet.$number" --client "$subnet.$number" --data-dir "$work/dc$number" --retry-join-wan "$subnet.1" \
        --hcl 'primary_datacenter = "dc1"' \
        --hcl "acl { enabled = true  default_policy = \"deny\"  tokens { initial_management = \"$token\" } }" \
        >"$work/dc$number.log" 2>&1 &
    datacenters+=($!)
done
"$work/federation" "$subnet.2:8500" "$token" || { cat "$work"/dc?.log; exit 1; }
kill "${datacenters[@]}"
wait "${datacenters[@]}"
datacenters=()

build prometheus discovery
"$work/discovery" "$host:$port"

template=consul-template@v0.41.1
[ -x "$WEFT_CACHE/$template/consul-template" ] || GOBIN=$WEFT_CACHE/$template "$go" install github.com/hashicorp/$template
python3 "$here/template.py" "$host:$port" "$WEFT_CACHE/$template/consul-template" "$(folder template)"

build go elect ./elect
python3 "$here/elect.py" "$weft" "$work/elect" "$(folder elect)"

if [ -z "${QUICK:-}" ]; then
    for program in vault vault-ca vault-client nomad; do "$here/programs/run.sh" "$program"; done
    for version in v1.32.1 v1.35.0; do "$here/programs/run.sh" go-suite "$version"; done
    build traefik traefik
    "$work/traefik" "$host:$port"
    # PostgreSQL refuses to run as root, and the user postgres must be able to read Patroni's folder.
    chmod 711 "$work"
    "$([ -x /usr/bin/python3 ] && echo /usr/bin/python3 || echo python3)" -m venv "$work/patroni"
    "$work/patroni/bin/pip" install --quiet 'patroni[consul]==4.1.5' 'py-consul==1.8.0' 'psycopg[binary]==3.3.10'
    python3 "$here/patroni.py" "$host:$port" "$work/patroni/bin/patroni" "$(folder postgres)"
fi

# The excluded endpoints stop the agent, replace its data, wait for proxies, or stream without end.
(cd "$work" && PYTHONPATH="$here" SCHEMATHESIS_HOOKS=hooks "$python/schemathesis" run \
    "http://$host:$port/v1/openapi.json" --checks has_reason,status_code_conformance,response_schema_conformance \
    --max-examples 10 --seed 1 --phases fuzzing --mode all --request-timeout 5 --suppress-health-check all \
    --exclude-path-regex '/agent/(leave|monitor|metrics/stream|force-leave)|/weft/(stream|tap|rotation)|/snapshot|/operator/raft|/event/fire' \
    --continue-on-failure --no-shrink --no-color --generation-database none >"$work/schemathesis.log" 2>&1) ||
    { cat "$work/schemathesis.log"; exit 1; }
echo "schemathesis: all checks passed"
if [ -n "$agent" ] && { ! kill -0 "$agent" || grep panicked "$work/agent.log"; }; then exit 1; fi
