#!/usr/bin/env bash
# Installs the missing build tools on a Debian machine: a C++ compiler and libclang (RocksDB's bindings), python3-venv
# (Envoy), e2fsprogs and mount (the disks of `make jepsen`), iproute2 and dig (the tests that run the book's commands),
# nftables (the tests of transparent proxies), netbase (the names of protocols in its listings), openssl, procps and strace
# (other programs that tests run), bzip2, unzip and zstd (packages of conda-forge), curl, git, and Rust through rustup,
# because Debian's rustc is older than rust-toolchain.toml requires. Then it provides RocksDB.
# usage: setup.sh [PACKAGE...]        PACKAGE: more Debian packages to install. Prints nothing when nothing is missing
set -euo pipefail
cd "$(dirname "$0")/.."
if [ "$(uname -s)" != Linux ]; then
    echo "weft builds only on Linux. On $(uname -s), run make in a Debian container or virtual machine." >&2
    exit 1
fi
source scripts/env.sh

packages=(bind9-dnsutils build-essential bzip2 ca-certificates curl e2fsprogs git iproute2 libclang-dev libsnappy-dev
    libzstd-dev mount netbase nftables openssl pkg-config procps python3-venv strace unzip zlib1g-dev zstd "$@")

# Without apt, nothing was installed. Name what is missing before anything is downloaded.
check_tools() {
    local missing=() name
    for name in curl flock g++; do
        command -v "$name" >/dev/null || missing+=("$name")
    done
    if [ ${#missing[@]} -gt 0 ]; then
        echo "Install these programs first: ${missing[*]}" >&2
        exit 1
    fi
}

install_rust() {
    if ! command -v cargo >/dev/null; then
        echo "installing Rust through rustup" >&2
        curl --proto '=https' --tlsv1.2 -sSf https://static.rust-lang.org/rustup/rustup-init.sh |
            sh -s -- -y --no-modify-path --profile minimal --default-toolchain none
    fi
    # rustup reads rust-toolchain.toml. Without rustup, the installed rustc must be new enough.
    rustc --version >/dev/null 2>&1 || rustup toolchain install
}

install_rocksdb() {
    flock 9
    [ ! -s "$ROCKSDB_LIB_DIR/librocksdb.a" ] || return 0
    mkdir -p "$ROCKSDB_LIB_DIR"
    if [ "$(uname -m)" != x86_64 ] || ! scripts/rocksdb-download.sh "$ROCKSDB_LIB_DIR"; then
        scripts/rocksdb-compile.sh "$WEFT_COMPILED_ROCKSDB"
        cp "$WEFT_COMPILED_ROCKSDB"/{libstdc++,librocksdb}.a "$ROCKSDB_LIB_DIR"
    fi
}

# Cargo judges a crate by the times of its files, and not by their place. It would take the crates that another clone has
# built in the same folder for those of this one.
forget_other_clone() {
    local record=$CARGO_TARGET_DIR/clone
    flock 9
    [ "$(cat "$record" 2>/dev/null)" != "$(pwd -P)" ] || return 0
    mkdir -p "$CARGO_TARGET_DIR"
    env -C "$CARGO_TARGET_DIR" find . -maxdepth 5 -type d \( -path '*/build/weft' -o -path '*/build/weft-*' \) \
        -prune -exec rm -r {} +
    pwd -P >"$record"
}

scripts/packages.sh "${packages[@]}"
check_tools
install_rust
forget_other_clone 9<scripts/env.sh
install_rocksdb 9<scripts/rocksdb-download.sh
