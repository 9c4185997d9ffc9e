#!/usr/bin/env bash
# Prints the path of a tool of Rust in $WEFT_CACHE. A missing tool comes from conda-forge if that has a build for this
# machine, and is compiled from crates.io otherwise.
# usage: cargo-tool.sh cargo-deny|cargo-nextest|cargo-llvm-cov|cargo-fuzz|cargo-cyclonedx|mdbook
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

name=$1
conda=
case $name in
    cargo-deny) version=0.19.0 conda=hb17b654_0.conda:2fde7b941f0dbffabd1bbf73bd28bc7f68b122b3aa096fb8da26feca76000ce8 ;;
    cargo-nextest) version=0.9.132 conda=hb17b654_0.conda:a77214b86490ccf69d3f3fe90cdd25fb537d9b55a717b9ba86cc1b7ade0e45a1 ;;
    cargo-llvm-cov) version=0.9.4 ;;
    mdbook) version=0.5.2 conda=hb17b654_0.conda:2657d098213214b835a905e8fadb4e07420e74743462e3fa8951c5b7cc6e1947 ;;
    cargo-fuzz) version=0.13.2 ;;
    cargo-cyclonedx) version=0.5.10 ;;
    *) echo "$name: expected cargo-deny, cargo-nextest, cargo-llvm-cov, cargo-fuzz, cargo-cyclonedx or mdbook; add other tools to $0" >&2; exit 1 ;;
esac
tool=$WEFT_CACHE/bin/$name-$version

if [ ! -x "$tool" ]; then
    mkdir -p "$WEFT_CACHE/bin"
    work=$(mktemp -d "$WEFT_CACHE/$name.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    if [ -z "$conda" ] || [ "$(uname -m)" != x86_64 ] || ! scripts/conda.sh "$work" "$name-$version-$conda"; then
        echo "building $name $version into $tool (once; some minutes on two cores)" >&2
        # The tools' own release profiles take minutes to optimize; the tools run for seconds.
        CARGO_TARGET_DIR=$work/target CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 \
            CARGO_PROFILE_RELEASE_OPT_LEVEL=1 \
            cargo install "$name" --version "$version" --locked --quiet --root "$work" >&2
    fi
    mv "$work/bin/$name" "$tool"
fi
echo "$tool"
