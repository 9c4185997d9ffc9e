#!/usr/bin/env bash
# Prints the path of a released weft binary, for tests that run both versions: $WEFT_RELEASED, else COMMIT's binary in
# $WEFT_CACHE, built once.
# usage: released.sh [COMMIT [optimized]]
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

commit=${1:-8182390}
profile=dev folder=debug name=weft
[ "${2:-}" != optimized ] || profile=release folder=release name=weft-optimized
if [ -n "${WEFT_RELEASED:-}" ]; then
    echo "$WEFT_RELEASED"
    exit 0
fi
binary=$WEFT_CACHE/released/$commit/$name
if [ ! -x "$binary" ]; then
    echo "building weft of $commit into $binary" >&2
    tree=$(mktemp -d "$WEFT_CACHE/released.XXXXXX")
    trap 'git worktree remove --force "$tree"' EXIT
    git worktree add --quiet --detach "$tree" "$commit" >&2
    # A release is built with the compiler that its rust-toolchain.toml names.
    (cd "$tree" && { rustc --version >/dev/null 2>&1 || rustup toolchain install; }) >&2
    # Releases before 0.4.0 do not have this setting in their .cargo/config.toml.
    export AWS_LC_SYS_NO_JITTER_ENTROPY=1
    # With a shared target directory cargo would mix up the crates of the two versions.
    (cd "$tree" && CARGO_TARGET_DIR=$tree/target CARGO_PROFILE_DEV_DEBUG=0 \
        cargo build --package weft --locked --profile $profile) >&2
    mkdir -p "$(dirname "$binary")"
    mv "$tree/target/$folder/weft" "$binary"
fi
echo "$binary"
