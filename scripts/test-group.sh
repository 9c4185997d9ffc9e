#!/usr/bin/env bash
# Runs a group of tests that `make test` leaves out, with the programs that it needs. .ci/checks.toml describes the groups.
# usage: test-group.sh slow|slow-and-longest|measuring|year|deadlines|gateways|envoy-versions|real-servers|flood
#        test-group.sh teams|drawn-hosts SEEDS
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

measuring='test(/(^|::)alone::/)'
year='test(/^year::/)'
longest='test(/the_log_equals_its_model_with_many_seeds|thousands_of_long_lists/)'
gateways='binary(federation_calls) | (binary(cluster) & test(/^peering::|::sealing::/))
    | (binary(e2e) & test(/gateway|^timeouts::|^answers_agree::/))'

# Envoy gets each kind of bootstrap and resource in these tests: all golden files, and the e2e tests that have it in their
# name, except for those that take long and add no kind.
long='test(/^(built_in_proxy|canaries|changes|edges|namespaces|real_hosts|suggested_fixes|transparent_machine)|_agree::/)
    | test(/asks_for_its|moves_a_canary|leaves_failing|limits_requests|does_not_recognize|built_in|wefts_proxy/)'
with_envoy="test(/^envoy::accepts::/) | (binary(commands) & test(/^bootstrap::/))
    | (binary(federation_calls) & test(/^addresses::/))
    | (binary(e2e) & test(/envoy|^(extensions|secure_xds|tracing)::|^protocols::http_over_/) & not ($long))"
# Faults of the oldest Envoy: its build crashes in a WebAssembly module, it drops the headers of a refusal by an HTTP
# authorization service, and it records spans for calls of the advisor.
not_with_oldest='test(/^extensions::(envoy_runs|no_request)|asks_an_http_service|the_extension_ext_authz|continue_w3c/)'

# Installs the other programs that the slow tests run, and exports their paths. Go builds h2spec and grpc-go.
export_programs() {
    scripts/setup.sh jq certbot pebble
    PATH=$(scripts/toolchains.sh node java)

    WEFT_RELEASED=$(scripts/released.sh)
    WEFT_RELEASED_PROXY=$(WEFT_RELEASED='' scripts/released.sh f6b08cca)
    WEFT_RELEASED_MACHINE=$(WEFT_RELEASED='' scripts/released.sh e22d4e3e)
    export WEFT_RELEASED WEFT_RELEASED_PROXY WEFT_RELEASED_MACHINE

    WEFT_CONSUL=$(scripts/consul.sh)
    WEFT_H2SPEC=$(scripts/h2spec.sh)
    WEFT_GRPC_INTEROP=$(scripts/grpc-interop.sh)
    WEFT_OCICNI=$(scripts/ocicni.sh)
    WEFT_FIREWALLS=$(scripts/firewalls.sh)
    export WEFT_CONSUL WEFT_H2SPEC WEFT_GRPC_INTEROP WEFT_OCICNI WEFT_FIREWALLS
}

# Runs the tests marked #[ignore] that need no Kubernetes cluster: ignored_tests FILTER [FLAG...]
ignored_tests() {
    scripts/test.sh --status-level pass --run-ignored only -E "($1) and not binary(kubernetes)" "${@:2}"
}

# Runs tests once for each seed, three at a time: with_seeds COUNT FLAG...
with_seeds() {
    seq "$1" | xargs -P 3 -I{} env WEFT_SEED={} scripts/test.sh "${@:2}"
}

# Prints the modules of the e2e tests that expect something within a second, separated by `|`.
timed_modules() {
    (cd controlplane/tests/e2e && grep -rlE ', SECOND, async' -- *) | sed 's/\(\/mod\)\?\.rs$//; s/\//::/g' | paste -sd '|'
}

case ${1:-} in
    slow)
        export_programs
        ignored_tests "not $measuring and not $year and not $longest"
        ;;
    slow-and-longest)
        export_programs
        ignored_tests "not $measuring and not $year"
        ;;
    measuring) ignored_tests "$measuring" --no-capture ;;
    year) ignored_tests "$year" --no-capture ;;
    deadlines) WEFT_DEADLINES=1 scripts/test.sh --test-threads 1 -E "binary(e2e) & test(/^($(timed_modules))::/)" ;;
    gateways) for proxies in weft envoy swapped; do WEFT_PROXIES=$proxies scripts/test.sh -E "$gateways"; done ;;
    envoy-versions)
        oldest=$(scripts/envoy.sh oldest)
        newest=$(scripts/envoy.sh newest)
        binaries=(--test xds --test commands --test federation_calls --test e2e)
        status=0
        WEFT_ENVOY=$oldest scripts/test.sh "${binaries[@]}" -E "($with_envoy) - $not_with_oldest" || status=$?
        WEFT_ENVOY=$newest scripts/test.sh "${binaries[@]}" -E "$with_envoy" || status=$?
        exit $status
        ;;
    teams) with_seeds "${2:?expected the number of seeds}" --run-ignored only -E 'test(teams::actions::)' ;;
    drawn-hosts) with_seeds "${2:?expected the number of seeds}" -E 'test(real_hosts::a_drawn_host)' ;;
    real-servers)
        scripts/setup.sh haproxy
        python=$(scripts/venv.sh websockets==17.4)
        WEFT_PYTHON=$python/python make ui SCRIPT=real-servers.js
        ;;
    flood) python3 -B controlplane/tests/deploy/clients/flood.py "${WEFT_BIN:?expected the weft binary}" ;;
    *) echo "${1:-}: expected a group; the head of $0 lists them" >&2; exit 2 ;;
esac
