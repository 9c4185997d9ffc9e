#!/usr/bin/env bash
# Runs the workspace's tests with cargo-nextest and a supported Envoy: test.sh [ARGUMENT OF `cargo nextest run`...]
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

nextest=$(scripts/cargo-tool.sh cargo-nextest)
WEFT_ENVOY=$(scripts/envoy.sh)
export WEFT_ENVOY
exec "$nextest" nextest run --workspace --locked "$@"
