#!/usr/bin/env bash
# Smoke test of an installed weft: an agent, two sidecars, a call, and intentions that deny and allow the call.
# usage: smoke-test.sh COMMAND...        COMMAND: runs weft with appended arguments, in a network without other listeners
set -Eeuo pipefail
source "$(dirname "$0")/checks.sh"
patience=30
run=("$@")
weft() { "${run[@]}" "$@"; }
log=$(mktemp)
processes=()
finish() {
    status=$?
    [ $status = 0 ] || tail -n 30 "$log" >&2
    kill "${processes[@]}" 2>/dev/null || true
    wait
    rm -f "$log"
    exit $status
}
trap finish EXIT
background() { "${run[@]}" "$@" >>"$log" 2>&1 & processes+=($!); }

background agent --dev
until_ok weft catalog nodes
# The called service is the agent's own REST API, so that the test needs no other program.
weft services register - >/dev/null <<'HCL'
service { name = "api" port = 8500 connect { sidecar_service {} } }
service { name = "web" port = 9000 connect { sidecar_service { proxy { upstreams = [{ destination_name = "api", local_bind_port = 5000 }] } } } }
HCL
background connect proxy --all
call() { weft catalog nodes --http-addr 127.0.0.1:5000; }
until_ok call
weft intention create --deny web api >/dev/null
until_ok fails_with 'did not answer' call
weft intention create --allow --replace web api >/dev/null
until_ok call
