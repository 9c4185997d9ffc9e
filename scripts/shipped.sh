#!/usr/bin/env bash
# Runs a command with the binary of `make dist` as WEFT_BIN, unless the caller has named another: shipped.sh COMMAND...
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

if [ -z "${WEFT_BIN:-}" ]; then
    # Stages overlap, and only one of them may write the binary.
    mkdir -p "$WEFT_CACHE"
    flock "$WEFT_CACHE/dist.lock" scripts/dist.sh weft
    export WEFT_BIN=$CARGO_TARGET_DIR/dist/stripped/weft
fi
exec "$@"
