#!/usr/bin/env bash
# Runs tests with an instrumented build, and reports which lines they and the processes that they start have run.
# usage: coverage.sh [ARGUMENT OF `cargo nextest run`...]
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

export CARGO_TARGET_DIR=$CARGO_TARGET_DIR/coverage
report=$WEFT_CACHE/coverage
# Tests also start processes as other users, who cannot reach the cache.
counters=/dev/shm/weft-coverage-$(id -u)

# cargo-llvm-cov's own settings would lose most processes: tests kill them before they write their counters, or clear
# their environment. So the counters are a mapped file (%c) for each binary (%m), whose path is linked into it.
instrument() {
    local path=$CARGO_TARGET_DIR/counters-path.o
    export RUSTC_WORKSPACE_WRAPPER=$CARGO_TARGET_DIR/instrument

    mkdir -p "$CARGO_TARGET_DIR"
    gcc -x c -c -fPIC -o "$path" - <<<"char weft_counters[] = \"$counters/%m%c.profraw\";"
    cat >"$RUSTC_WORKSPACE_WRAPPER" <<SH
#!/bin/sh
exec "\$@" -C instrument-coverage -C llvm-args=-runtime-counter-relocation \\
    -C link-arg="$path" -C link-arg=-Wl,--defsym=__llvm_profile_filename=weft_counters
SH
    chmod +x "$RUSTC_WORKSPACE_WRAPPER"
}

write_report() {
    local tests='/(tests|testdata|jepsen|fuzz)/|tests\.rs$'
    export CARGO_LLVM_COV_TARGET_DIR=$CARGO_TARGET_DIR

    rm -rf "$CARGO_TARGET_DIR"/*.profraw "$report"
    cp "$counters"/*.profraw "$CARGO_TARGET_DIR"
    "$llvm_cov" llvm-cov report --ignore-filename-regex "$tests" --html --output-dir "$report"
    "$llvm_cov" llvm-cov report --ignore-filename-regex "$tests" --lcov --output-path "$report/lcov.info"
    awk -F '[:,]' '$1 == "DA" { lines++; if ($3 > 0) run++ }
        END { printf "the tests ran %d of %d lines (%.1f %%)\n", run, lines, 100 * run / lines }' "$report/lcov.info"
}

llvm_cov=$(scripts/cargo-tool.sh cargo-llvm-cov)
[ -x "$(rustc --print target-libdir)/../bin/llvm-cov" ] || rustup component add llvm-tools

mkdir -m 755 "$counters" || { echo "Another run measures coverage. If none does, remove $counters." >&2; exit 1; }
trap 'rm -rf "$counters"' EXIT

instrument
scripts/test.sh --no-run
# The first process of a binary creates its file, and those of other users must be able to write it.
(umask 0 && "$CARGO_TARGET_DIR/debug/weft" version >/dev/null)

status=0
scripts/test.sh "$@" || status=$?
write_report
exit $status
