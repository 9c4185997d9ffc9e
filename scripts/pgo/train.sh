#!/usr/bin/env bash
# Runs benchmarks with an instrumented build, and stores their profile in controlplane/cli/pgo.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/env.sh

loads=(
    proxy chain gateway
    "--clients 1,64 store" failover dns wake push checks
    "mesh --services 200" "mesh --services 200 --proxy own --transparent"
)

llvm_profdata=$(rustc --print target-libdir)/../bin/llvm-profdata
[ -x "$llvm_profdata" ] || rustup component add llvm-tools

WEFT_GRPC_CHAIN=$(scripts/grpc-go.sh)/chain
export WEFT_GRPC_CHAIN
unset WEFT_ENVOY

counters=$(mktemp -d)
trap 'rm -rf "$counters"' EXIT

# The benchmarks kill their processes, so the counters are a mapped file (%c). Such a file cannot hold profiles of values.
unset RUSTFLAGS
export CARGO_BUILD_RUSTFLAGS="-Cprofile-generate -Cllvm-args=-runtime-counter-relocation -Cllvm-args=-disable-vp"
export CARGO_TARGET_DIR=$CARGO_TARGET_DIR/training
LLVM_PROFILE_FILE=/dev/null CARGO_INCREMENTAL=0 cargo build --locked --release --package weft --package weft-bench

# weft-bench is instrumented too and shares crates with weft, so only weft gets the path of the counters.
weft=$counters/weft
cat >"$weft" <<SH
#!/bin/sh
LLVM_PROFILE_FILE='$counters/%m%c.profraw' exec '$CARGO_TARGET_DIR/release/weft' "\$@"
SH
chmod +x "$weft"

for load in "${loads[@]}"; do
    read -ra arguments <<<"$load"
    LLVM_PROFILE_FILE=/dev/null "$CARGO_TARGET_DIR/release/weft-bench" --short --weft "$weft" "${arguments[@]}"
done

# A sparse profile leaves out the functions that have not run, so the compiler does not take them for rare ones.
stored=controlplane/cli/pgo/$(uname -m).profdata.zst
"$llvm_profdata" merge --sparse --output="$counters/merged" "$counters"/*.profraw
zstd --quiet --force -19 --long "$counters/merged" -o "$stored"
echo "wrote $stored"
