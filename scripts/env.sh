# shellcheck shell=bash
# Settings that make builds faster, sourced by the Makefile and the scripts. If one changes, cargo rebuilds RocksDB or all
# crates. A setting that changes the program belongs in .cargo/config.toml, where plain cargo finds it too.
export WEFT_CACHE=${WEFT_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/weft}
export PATH="$HOME/.cargo/bin:$PATH"
# Builds link the RocksDB that setup.sh provides. Only dist.sh links one that is compiled on this machine.
export ROCKSDB_LIB_DIR=$WEFT_CACHE/rocksdb-11.8.1 ROCKSDB_STATIC=1
WEFT_COMPILED_ROCKSDB="$WEFT_CACHE/rocksdb-0.19.0-11.8.1-$(g++ -dumpversion 2>/dev/null || echo none)"
export WEFT_COMPILED_ROCKSDB
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$WEFT_CACHE/target}
# Keeping the data for incremental builds makes a first build slower. Set CARGO_INCREMENTAL=1 to edit and test.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
# rustc's allocator uses transparent huge pages, which saves up to a fifth of its time in a virtual machine.
export MALLOC_CONF=thp:always,metadata_thp:always
