#!/usr/bin/env bash
# Runs the checks that take too long for every change, each stage to its end, and prints a table of results and times.
# usage: nightly.sh [--resume STAGE | STAGE...]      --resume keeps the results of the stages before STAGE
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh
source scripts/stages.sh
export WEFT_NO_SKIP=1
# The variables of the calling make would reach every stage.
unset MAKEFLAGS

stages=(clients release ui-endurance real-servers slow-tests measuring-tests gateways kubernetes conformance
    conformance-envoy without-k8s upgrades jepsen wan-outage enforced recovery sim selftest fuzz fuzz-api)

run() {
    case $1 in
        clients | release | conformance | upgrades | jepsen | sim | selftest | fuzz | fuzz-api) make "$1" ;;
        conformance-envoy) make conformance PROXY=envoy ;;
        ui-endurance) make ui SCRIPT=endurance.js ;;
        real-servers) scripts/setup.sh haproxy && WEFT_PYTHON=$(scripts/venv.sh websockets==17.4)/python make ui SCRIPT=real-servers.js ;;
        slow-tests) export_programs && ignored_tests 'not test(/(^|::)alone::/)' ;;
        measuring-tests) ignored_tests 'test(/(^|::)alone::/)' --no-capture ;;
        gateways) gateway_tests weft && gateway_tests envoy && gateway_tests swapped ;;
        kubernetes) make kubernetes FULL=1 ;;
        without-k8s) cargo clippy -p weft --no-default-features --locked --target-dir "$CARGO_TARGET_DIR/check" -- -D warnings ;;
        wan-outage | enforced | recovery) make jepsen ONLY="$1" ;;
    esac
}

# Installs the other programs that the slow tests run, and exports their paths. Go builds h2spec and grpc-go.
export_programs() {
    scripts/setup.sh jq certbot pebble && { command -v go >/dev/null || scripts/setup.sh golang-go; } &&
        WEFT_RELEASED=$(scripts/released.sh) && WEFT_CONSUL=$(scripts/consul.sh) && WEFT_H2SPEC=$(scripts/h2spec.sh) &&
        WEFT_RELEASED_PROXY=$(WEFT_RELEASED='' scripts/released.sh f6b08cca) && WEFT_GRPC_INTEROP=$(scripts/grpc-interop.sh) &&
        WEFT_OCICNI=$(scripts/ocicni.sh) && export WEFT_OCICNI &&
        export WEFT_RELEASED WEFT_RELEASED_PROXY WEFT_CONSUL WEFT_H2SPEC WEFT_GRPC_INTEROP
}

# Runs the tests marked #[ignore] that need no Kubernetes cluster: ignored_tests FILTER [FLAG...]
ignored_tests() {
    scripts/test.sh --run-ignored only -E "($1) and not binary(kubernetes)" "${@:2}"
}

# Runs the tests that have gateways with another combination of proxies: gateway_tests weft|envoy|swapped
gateway_tests() {
    WEFT_PROXIES=$1 scripts/test.sh -E 'binary(federation_calls) | (binary(cluster) & test(/^peering::|::sealing::/))
        | (binary(e2e) & test(/gateway|^timeouts::|^answers_agree::/))'
}

resume=
if [ "${1:-}" = --resume ]; then
    resume=${2:?--resume: expected a stage}
    shift
fi
for name in "$@"; do
    [[ " ${stages[*]} " = *" $name "* ]] || { echo "$name: expected one of ${stages[*]}" >&2; exit 2; }
done
if [ -n "$resume" ]; then
    while [ "${stages[0]}" != "$resume" ]; do stages=("${stages[@]:1}"); done
elif [ $# -gt 0 ]; then
    stages=("$@")
fi

results=$WEFT_CACHE/nightly
[ -n "$resume" ] || rm -rf "$results"
mkdir -p "$results"
touch "$results/table"
for name in "${stages[@]}"; do sed -i "/^$name /d" "$results/table"; done
for name in "${stages[@]}"; do stage "$name" run "$name" || true; done
report
