#!/usr/bin/env bash
# Builds release binaries into $CARGO_TARGET_DIR/dist/stripped, without paths of the build machine. The debug
# information of each binary is in NAME.debug beside it, where debuggers, profilers and panic backtraces look for it.
# usage: [WEFT_ARCH=arm64] dist.sh NAME...        NAME: weft or weft-bench. See architecture.sh for cross builds
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh
source scripts/architecture.sh

if [ -n "$cross" ]; then
    scripts/packages.sh "g++-${processor/_/-}-linux-gnu" qemu-user
    [ -d "$(rustc --print target-libdir --target "$rust_target")" ] || rustup target add "$rust_target"
    export "CARGO_TARGET_${processor^^}_UNKNOWN_LINUX_GNU_LINKER=${cross}gcc"
fi

cargo fetch --locked --quiet
export ROCKSDB_LIB_DIR=$WEFT_COMPILED_ROCKSDB${cross:+-$processor}
scripts/rocksdb-compile.sh "$ROCKSDB_LIB_DIR" "$cross"
cargo_home=${CARGO_HOME:-$HOME/.cargo}
places=("$CARGO_TARGET_DIR=/target" "$cargo_home=/cargo" "$PWD=/weft")
for registry in "$cargo_home"/registry/src/*/; do places+=("${registry%/}=/crates"); done
# RUSTFLAGS would replace the flags in .cargo/config.toml. This variable adds to them.
unset RUSTFLAGS
profile_flags=$(scripts/pgo/flags.sh "$processor")
export CARGO_BUILD_RUSTFLAGS="${places[*]/#/--remap-path-prefix=} -Cdebuginfo=line-tables-only -Cstrip=none $profile_flags"
export CFLAGS="${places[*]/#/-ffile-prefix-map=} -g1"
export CXXFLAGS=$CFLAGS
# mimalloc contains the time of its compilation; a constant time gives every build the same bytes.
export SOURCE_DATE_EPOCH=0
CARGO_INCREMENTAL=0 cargo build --profile dist --locked ${cross:+--target "$rust_target"} "${@/#/--package=}"

out=$dist/stripped
mkdir -p "$out"
for name in "$@"; do
    built=$dist/$name
    [ "$out/$name" -nt "$built" ] && continue
    [[ $(readelf --dynamic "$built") = *BIND_NOW* ]] || { echo "$built: expected full RELRO" >&2; exit 1; }
    "${cross}objcopy" --only-keep-debug --compress-debug-sections=zlib "$built" "$out/$name.debug"
    "${cross}objcopy" --strip-all --add-gnu-debuglink="$out/$name.debug" "$built" "$out/$name.new"
    mv "$out/$name.new" "$out/$name"
done
