#!/usr/bin/env bash
# Builds librocksdb.a once, outside the clone, from the sources of the pinned librocksdb-sys crate: four translation units
# instead of 342, in about a fifth of the CPU time of cargo's own build. Packages link it.
# OUTDIR also gets a static libstdc++, so that the binary runs on systems where libstdc++ is older or missing.
# usage: rocksdb-compile.sh OUTDIR [PREFIX]     PREFIX: that of a cross compiler. Prints nothing when OUTDIR is complete
set -euo pipefail
out=$1
cross=${2:-}
units=4

# The linker searches OUTDIR before the system's directories, and takes the first directory with a static or shared
# libstdc++. Debian 12's libstdc++ calls arc4random, which glibc has only since 2.36, so this copy includes its own.
static_libstdcxx() {
    local work=$out.libstdc++
    mkdir -p "$work"
    cp "$("${cross}g++" -print-file-name=libstdc++.a)" "$work/libstdc++.a"
    "${cross}gcc" -O2 -fPIC -x c -c -o "$work/arc4random.o" - <<'C'
#include <stdlib.h>
#include <unistd.h>
unsigned arc4random(void) {
    unsigned drawn;
    if (getentropy(&drawn, sizeof drawn)) abort();
    return drawn;
}
C
    "${cross}ar" rsD "$work/libstdc++.a" "$work/arc4random.o"
    mv "$work/libstdc++.a" "$out/libstdc++.a"
    rm -rf "$work"
}

# A second call waits for the first one, whose files it would otherwise delete.
mkdir -p "$out"
exec 9<"$out"
flock 9

[ -s "$out/librocksdb.a" ] && exit 0
static_libstdcxx

cargo fetch --locked --quiet
manifest=$(cargo metadata --locked --format-version 1 | python3 -c '
import json, sys
for p in json.load(sys.stdin)["packages"]:
    if p["name"] in ("librocksdb-sys", "lz4-sys"):
        print(p["name"], p["manifest_path"].rsplit("/", 1)[0])')
src=$(awk '$1 == "librocksdb-sys" { print $2 }' <<<"$manifest")
lz4=$(awk '$1 == "lz4-sys" { print $2 }' <<<"$manifest")/liblz4/lib

echo "building RocksDB into $out (once; about three minutes on two cores)" >&2
work=$out.building
rm -rf "$work" && mkdir -p "$work"
grep -v build_version "$src/rocksdb_lib_sources.txt" | awk -v n=$units -v src="$src" -v dir="$work" '
    { print "#include \"" src "/rocksdb/" $1 "\"" > (dir "/unit" int((NR - 1) / 86) % n ".cc") }'
echo "#include \"$src/build_version.cc\"" >>"$work/unit0.cc"

flags=(-ffile-prefix-map="$src=/rocksdb" -ffile-prefix-map="$work=/rocksdb"
    -std=c++20 -O2 -fPIC -w -include cstdint -ffunction-sections -fdata-sections
    -I"$src/rocksdb/include" -I"$src/rocksdb" -I"$src/rocksdb/third-party/gtest-1.8.1/fused-src" -I"$lz4" -I"$src"
    -DLZ4=1 -DNDEBUG=1 -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX
    -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DROCKSDB_SCHED_GETCPU_PRESENT
    -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT)
case $("${cross}g++" -dumpmachine) in
    x86_64-*) flags+=(-msse4.2 -mpclmul) ;;
    # RocksDB checks at run time whether the processor has these instructions for checksums.
    aarch64-*) flags+=(-march=armv8-a+crc+crypto) ;;
esac
printf '%s\n' "$work"/unit*.cc | xargs -P "$(nproc)" -I{} "${cross}g++" "${flags[@]}" -c {} -o {}.o
"${cross}ar" crsD "$work/librocksdb.a" "$work"/unit*.cc.o
mv "$work/librocksdb.a" "$out/librocksdb.a"
rm -rf "$work"
