#!/usr/bin/env bash
# Runs the workspace's tests with cargo-nextest and a supported Envoy: test.sh [ARGUMENT OF `cargo nextest run`...]
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

nextest=$(scripts/cargo-tool.sh cargo-nextest)
WEFT_ENVOY=$(scripts/envoy.sh)
export WEFT_ENVOY

# nextest hides the output of a test that passes, and so the message of one that skips itself.
if [ "$(id -u)" != 0 ]; then
    echo "The tests of nftables and full disks need root and will skip themselves. Run \`make test\` as root to include them." >&2
fi

# nextest has a progress bar only on a terminal. Elsewhere, print a line for each finished test.
[ -t 2 ] || export NEXTEST_STATUS_LEVEL=${NEXTEST_STATUS_LEVEL:-pass}
exec "$nextest" nextest run --workspace --locked "$@"
