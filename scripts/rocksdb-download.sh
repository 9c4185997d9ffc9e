#!/usr/bin/env bash
# Puts conda-forge's build of RocksDB for x86-64 into OUTDIR, with the static libstdc++ that it needs.
# Its version is that of the sources in the crate librocksdb-sys.
# usage: rocksdb-download.sh OUTDIR
set -euo pipefail
out=$1
for library in snappy z zstd; do
    if [ ! -f "$(gcc -print-file-name="lib$library.a")" ]; then
        echo "The prebuilt RocksDB needs the static library lib$library.a, which is not installed." >&2
        echo "Fedora and others have static libraries in separate packages, such as libzstd-static." >&2
        exit 1
    fi
done
work=$(mktemp -d "$out.XXXXXX")
trap 'rm -rf "$work"' EXIT

echo "downloading RocksDB into $out" >&2
"$(dirname "$0")/conda.sh" "$work" \
    rocksdb-11.8.1-h5280e37_1_default.conda:00c1c04f682a110b5be390e407f855a08104dc24645c69c52114fdcd6ee58489 \
    noarch/libstdcxx-devel_linux-64-14.4.0-ha5b54cb_107.conda:a518b2878cecd324082d334d36907156b68074b18736c111b15ff34efcb22aaf
cp "$(find "$work" -name libstdc++.a -type f -print -quit)" "$out/libstdc++.a"

# This build also refers to compression libraries that weft does not use. Debian's static ones go into the same archive.
{
    echo "create merged.a"
    echo "addlib lib/librocksdb.a"
    for library in snappy z zstd; do echo "addlib $(gcc -print-file-name="lib$library.a")"; done
    echo save
} | (cd "$work" && ar -M)
mv "$work/merged.a" "$out/librocksdb.a"
