#!/usr/bin/env bash
# Runs the workspace's tests with cargo-nextest and a supported Envoy: test.sh [ARGUMENT OF `cargo nextest run`...]
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

nextest=$(scripts/cargo-tool.sh cargo-nextest)
WEFT_ENVOY=$(scripts/envoy.sh)
export WEFT_ENVOY

# nextest hides the output of a test that passes, and so the message of one that skips itself. Its JUnit report keeps it.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cat >"$work/report.toml" <<TOML
[profile.default.junit]
path = "$work/report.xml"
store-success-output = true
TOML

# nextest has a progress bar only on a terminal. Elsewhere, print a line for each finished test.
[ -t 2 ] || export NEXTEST_STATUS_LEVEL=${NEXTEST_STATUS_LEVEL:-pass}
status=0
"$nextest" nextest run --workspace --locked --tool-config-file "weft:$work/report.toml" "$@" || status=$?
[ ! -s "$work/report.xml" ] || scripts/skipped-tests.py "$work/report.xml" >&2
exit $status
