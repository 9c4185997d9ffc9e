#!/usr/bin/env bash
# Runs the checks that take too long for every change, each stage to its end, and prints a table of results and times.
# usage: nightly.sh nightly|soak [--resume STAGE | STAGE...]
# `soak` runs the long stages. --resume keeps the results of the stages before STAGE, and runs those without a result.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh
source scripts/stages.sh
export WEFT_NO_SKIP=1
# The variables of the calling make would reach every stage.
unset MAKEFLAGS

nightly_stages=(build release linker-scripts outside ui-endurance real-servers slow-tests gateways teams drawn-hosts
    clients stack conformance conformance-node without-k8s sim fuzz-api fuzz
    measuring-tests flood deadlines bad-days upgrades jepsen lost-majority wan-outage enforced year compare)
soak_stages=(build release ui-endurance slow-tests gateways teams drawn-hosts compose fleet
    clients kubernetes conformance-envoy sim fuzz-api fuzz
    vm vm-oldest bad-days upgrades enforced recovery random-faults year selftest compare)

form=${1:-}
case $form in
    nightly) stages=("${nightly_stages[@]}") ;;
    soak) stages=("${soak_stages[@]}") ;;
    *) echo "$form: expected nightly or soak" >&2; exit 2 ;;
esac
shift

# Prints the size of a stage in this run: size NIGHTLY SOAK
size() { if [ "$form" = nightly ]; then echo "$1"; else echo "$2"; fi; }

measuring='test(/(^|::)alone::/)'
year='test(/^year::/)'
longest='test(/the_log_equals_its_model_with_many_seeds|thousands_of_long_lists/)'

run() {
    case $1 in
        build) make build-tests ;;
        release) make release FULL="$(size '' 1)" ARM64="$(size 0 1)" ;;
        linker-scripts) make linker-scripts ;;
        clients) shipped make clients VIA="$(size client server)" ;;
        stack | outside | compose | fleet | vm | conformance) shipped make "$1" ;;
        vm-oldest) shipped make vm SYSTEM=oldest ;;
        conformance-*) shipped make conformance PROXY="${1#*-}" ;;
        kubernetes) shipped make kubernetes FULL=1 ;;
        ui-endurance) MINUTES=$(size 2 10) shipped make ui SCRIPT=endurance.js ;;
        real-servers)
            scripts/setup.sh haproxy && WEFT_PYTHON=$(scripts/venv.sh websockets==17.4)/python shipped make ui SCRIPT=real-servers.js
            ;;
        slow-tests) export_programs && $(size shipped '') ignored_tests "not $measuring and not $year$(size " and not $longest" '')" ;;
        measuring-tests) shipped ignored_tests "$measuring" --no-capture ;;
        flood) shipped flood ;;
        bad-days) shipped make bad-days FLAGS="--protocols $(size http grpc)" ;;
        deadlines) WEFT_DEADLINES=1 shipped scripts/test.sh --test-threads 1 -E "binary(e2e) & test(/^($(timed_modules))::/)" ;;
        gateways) for proxies in weft envoy swapped; do $(size shipped '') gateway_tests $proxies || return; done ;;
        teams) seq "$(size 20 100)" | shipped xargs -P 3 -I{} env WEFT_SEED={} scripts/test.sh --run-ignored only -E 'test(teams::actions::)' ;;
        drawn-hosts) seq "$(size 40 400)" | shipped xargs -P 3 -I{} env WEFT_SEED={} scripts/test.sh -E 'test(real_hosts::a_drawn_host)' ;;
        without-k8s) cargo clippy -p weft --no-default-features --locked --target-dir "$CARGO_TARGET_DIR/check" -- -D warnings ;;
        upgrades) make upgrades FROM="$(size "$(scripts/releases.sh | tail -n 1)" '')" ;;
        jepsen) make jepsen ;;
        lost-majority | wan-outage | recovery) make jepsen ONLY="$1" ;;
        enforced) make jepsen ONLY=enforced DURATION="$(size 240 '')" ;;
        year) YEAR_NAMES=$(size 300000 1000000) YEAR_DAYS=$(size 120 365) shipped ignored_tests "$year" --no-capture ;;
        random-faults) make random-faults ;;
        sim) make sim SEEDS="$(size 0..200 '')" INSTALLING="$(size 0..20 '')" ;;
        selftest) make selftest QUICK="$(size 1 '')" ;;
        fuzz) make fuzz DURATION="$(size 10 60)" ;;
        fuzz-api) make fuzz-api SEEDS="$(size 0..50 0..500)" ;;
        compare) make compare CLIENTS="$(size 1,64 '')" ;;
    esac
}

# Prints the group of a stage. `tests`, `cluster` and `spare` run at the same time, because the first two mostly wait.
# The stages of `alone` judge times, so nothing runs beside them.
group() {
    case $1 in
        build | release | linker-scripts) echo first ;;
        outside | ui-endurance | real-servers | slow-tests | gateways | teams | drawn-hosts | compose | fleet) echo tests ;;
        clients | stack | kubernetes | conformance*) echo cluster ;;
        without-k8s | sim | fuzz-api | fuzz) echo spare ;;
        *) echo alone ;;
    esac
}

# Runs the chosen stages of a group, one after the other: run_group GROUP
run_group() {
    local name
    for name in "${stages[@]}"; do
        [ "$(group "$name")" != "$1" ] || stage "$name" run "$name" || true
    done
}

# Runs a command with the binary of the packages as WEFT_BIN, unless the caller has named another: shipped COMMAND...
shipped() {
    [ -n "${WEFT_BIN:-}" ] || flock "$results/dist.lock" scripts/dist.sh weft || return
    WEFT_BIN=${WEFT_BIN:-$CARGO_TARGET_DIR/dist/stripped/weft} "$@"
}

# Installs the other programs that the slow tests run, and exports their paths. Go builds h2spec and grpc-go.
export_programs() {
    scripts/setup.sh jq certbot pebble && { command -v go >/dev/null || scripts/setup.sh golang-go; } &&
        WEFT_RELEASED=$(scripts/released.sh) && WEFT_CONSUL=$(scripts/consul.sh) && WEFT_H2SPEC=$(scripts/h2spec.sh) &&
        WEFT_RELEASED_PROXY=$(WEFT_RELEASED='' scripts/released.sh f6b08cca) && WEFT_GRPC_INTEROP=$(scripts/grpc-interop.sh) &&
        WEFT_OCICNI=$(scripts/ocicni.sh) && export WEFT_OCICNI &&
        WEFT_FIREWALLS=$(scripts/firewalls.sh) && WEFT_RELEASED_MACHINE=$(WEFT_RELEASED='' scripts/released.sh e22d4e3e) &&
        export WEFT_FIREWALLS WEFT_RELEASED_MACHINE &&
        export WEFT_RELEASED WEFT_RELEASED_PROXY WEFT_CONSUL WEFT_H2SPEC WEFT_GRPC_INTEROP
}

flood() { python3 -B controlplane/tests/deploy/clients/flood.py "$WEFT_BIN"; }

# Runs the tests marked #[ignore] that need no Kubernetes cluster: ignored_tests FILTER [FLAG...]
ignored_tests() {
    scripts/test.sh --status-level pass --run-ignored only -E "($1) and not binary(kubernetes)" "${@:2}"
}

# Prints the modules of the e2e tests that expect something within a second, separated by `|`.
timed_modules() {
    (cd controlplane/tests/e2e && grep -rlE ', SECOND, async' -- *) | sed 's/\(\/mod\)\?\.rs$//; s/\//::/g' | paste -sd '|'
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
# A stage of either form can be chosen by its name.
known=${stages[*]}
[ -n "$resume" ] || known=$(printf '%s\n' "${nightly_stages[@]}" "${soak_stages[@]}" | sort -u | paste -sd ' ')
for name in "$@"; do
    [[ " $known " = *" $name "* ]] || { echo "$name: expected one of $known" >&2; exit 2; }
done
results=$WEFT_CACHE/$form
if [ -n "$resume" ]; then
    unfinished=()
    while [ "${stages[0]}" != "$resume" ]; do
        grep -qs "^${stages[0]} " "$results/table" || unfinished+=("${stages[0]}")
        stages=("${stages[@]:1}")
    done
    stages=("${unfinished[@]}" "${stages[@]}")
elif [ $# -gt 0 ]; then
    stages=("$@")
fi

[ -n "$resume" ] || rm -rf "$results"
mkdir -p "$results"
touch "$results/table"
for name in "${stages[@]}"; do sed -i "/^$name /d" "$results/table"; done
run_group first
run_group tests &
run_group cluster &
{ renice -n 19 -p $BASHPID >/dev/null || true; run_group spare; } &
wait
run_group alone
report
