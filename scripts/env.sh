# shellcheck shell=bash
# Build settings, sourced by the Makefile and the scripts: if one of them changes, cargo rebuilds RocksDB or all crates.
export WEFT_CACHE=${WEFT_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/weft}
export PATH="$HOME/.cargo/bin:$PATH"
# Builds link the RocksDB that setup.sh provides. Only dist.sh links one that is compiled on this machine.
export ROCKSDB_LIB_DIR=$WEFT_CACHE/rocksdb-11.8.1 ROCKSDB_STATIC=1
WEFT_COMPILED_ROCKSDB="$WEFT_CACHE/rocksdb-0.19.0-11.8.1-$(g++ -dumpversion 2>/dev/null || echo none)"
export WEFT_COMPILED_ROCKSDB
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$WEFT_CACHE/target}
