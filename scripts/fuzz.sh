#!/usr/bin/env bash
# Fuzzes the parsers of the built-in proxy with libFuzzer, each for $DURATION seconds (60): fuzz.sh [TARGET...]
# The targets are in proxy-lite/fuzz. The corpus is kept in $WEFT_CACHE/fuzz/TARGET, and inputs that crash a parser in
# $WEFT_CACHE/fuzz/found. The script fails at the first crash.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

targets=("$@")
[ $# -gt 0 ] || targets=(request answer body frames headers client_hello proxy_header certificate_path)
built=$CARGO_TARGET_DIR/fuzz
tool=$(scripts/cargo-tool.sh cargo-fuzz)

# RUSTC_BOOTSTRAP enables libFuzzer's instrumentation on stable Rust. No sanitizer: the parsers have no unsafe code.
RUSTC_BOOTSTRAP=1 "$tool" build --fuzz-dir proxy-lite/fuzz --target-dir "$built" --sanitizer none

mkdir -p "$WEFT_CACHE/fuzz/found"
for target in "${targets[@]}"; do
    corpus=$WEFT_CACHE/fuzz/$target
    mkdir -p "$corpus"
    case $target in
        request | answer | body) words=-dict=proxy-lite/fuzz/http1.dict ;;
        *) words= ;;
    esac
    echo "fuzzing $target for ${DURATION:=60} s" >&2
    "$built"/*/release/"$target" "$corpus" $words -max_total_time="$DURATION" -max_len=4096 -timeout=10 \
        -artifact_prefix="$WEFT_CACHE/fuzz/found/$target-" -print_final_stats=1
done
