#!/usr/bin/env bash
# Sends drawn requests to all routes, and compares the answers with the OpenAPI document:
# schemathesis.sh WEFT plain|problems EXAMPLES [FLAG...]
# With `problems`, the agents have ACLs, and each error must be a problem with a 4xx status. VIA=server skips the client agent.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)

# Agents connect to the addresses in checks, joins and auth methods. So they get a network with nothing but themselves,
# and neither the resolver nor the sockets of this machine.
if [ -z "${SCHEMATHESIS:-}" ]; then
    SCHEMATHESIS=$("$here/../../../../scripts/venv.sh" py-consul==1.9.0 schemathesis==4.32.5)/schemathesis
    export SCHEMATHESIS
    exec unshare --map-root-user --net --mount "$0" "$@"
fi
[ -z "$(ip -o link show up)" ] || { echo "expected a new network namespace: unset SCHEMATHESIS" >&2; exit 2; }
ip link set lo up
mount --bind /dev/null /etc/resolv.conf
mount -t tmpfs none /run

weft=$(realpath "$1") form=$2 examples=$3
work=$(mktemp -d)
agents=()
trap 'kill "${agents[@]}" 2>/dev/null || true; wait; rm -rf "$work"' EXIT
cd "$work"

token=3f1c9a52-7d0e-4b6a-8c21-5e9d4f7a0b13
settings=(--encrypt "$("$weft" keygen)" --hcl 'consul_enterprise_compatibility = true')
checks=has_reason,status_code_conformance,response_schema_conformance
headers=()
if [ "$form" = problems ]; then
    settings+=(--hcl "acl { enabled = true  tokens { initial_management = \"$token\"  agent = \"$token\" } }")
    checks+=,is_problem_of_caller,content_type_conformance
    headers=(--header 'Accept: */*, application/problem+json' --header "X-Consul-Token: $token")
fi

# Starts an agent, and waits until its node is in the catalog: start NAME ADDRESS FLAG...
start() {
    "$weft" agent --node "$1" --bind "$2" --client "$2" "${settings[@]}" "${@:3}" >"$1.log" 2>&1 &
    agents+=($!)
    api=http://$2:8500
    for _ in $(seq 300); do
        [[ $(curl -s --noproxy '*' "$api/v1/health/node/$1?token=$token") != *passing* ]] || return 0
        sleep 0.2
    done
    cat "$1.log" >&2
    return 1
}
start server 127.0.0.1 --dev
[ "${VIA:-client}" = server ] || start client 127.0.0.2 --data-dir client --retry-join 127.0.0.1

OWN_TOKEN=$(curl -s --noproxy '*' "$api/v1/acl/token/self?token=$token")
export OWN_TOKEN

# The excluded endpoints stop the agent, or stream without end.
NO_PROXY='*' no_proxy='*' PYTHONDONTWRITEBYTECODE=1 PYTHONPATH=$here SCHEMATHESIS_HOOKS=hooks "$SCHEMATHESIS" run \
    "$api/v1/openapi.json" --checks "$checks" "${headers[@]}" --max-examples "$examples" --seed "${WEFT_SEED:-1}" \
    --phases fuzzing --mode all --request-timeout 30 --suppress-health-check all \
    --exclude-path-regex '/agent/(leave|monitor|metrics/stream)|/weft/(stream|tap)' \
    --continue-on-failure --no-shrink --no-color --generation-database none "${@:4}" >report 2>&1 || { cat report; exit 1; }

kill -0 "${agents[@]}"
if grep panicked ./*.log; then exit 1; fi
echo "schemathesis, $form:$(grep -E '^ +(Tested:|[0-9]+ generated)' report | tr -s ' \n' ' ')"
