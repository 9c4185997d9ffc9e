#!/usr/bin/env bash
# Prints the path of llvm-profdata, downloaded once from conda-forge into $WEFT_CACHE. Its version is that of rustc's LLVM.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/env.sh

version=22.1.2
packages=(
    llvm-tools-22-22.1.2-h3b15d91_0.conda:49bf66713fb98ed3c4d158c094c5a278857a4f6ee8b00770f0cad2325ae1afa6
    libllvm22-22.1.2-hf7376ad_0.conda:eda0013a9979d142f520747e3621749c493f5fbc8f9d13a52ac7a2b699338e7c
    icu-78.3-py310h44b86e0_2.conda:9f07834f0c546ab14d885ce0366285f61f44e326c0edd1fc63b8294e113ae432
    libgcc-16.2.0-ha9f2e26_7.conda:e031634c3a928f9594eba868bc46ef5230d6571a364a0c63215b06c4563bfcea
    libiconv-1.18-h0cb94f2_3.conda:f943117edb9cd4d9c61cc972eee5a34291dc55ea7a6e9e38da104995841cbcb6
    libstdcxx-16.2.0-h934c35e_7.conda:fa7018298629fc429971fffd6ecba3d27a7b02e4e890d6a93ea01ffebe8cb745
    libxml2-16-2.15.4-hf3af7cc_1.conda:d1906463070c21f3215cd5de93164f31c44d5bac6ae9b5d8f5adf42b1e304039
)

needed=$(rustc --version --verbose | sed -n 's/^LLVM version: //p')
if [ "$needed" != $version ]; then
    echo "rustc has LLVM $needed, but $0 names the packages of $version" >&2
    exit 1
fi

cached=$WEFT_CACHE/llvm-tools-$version
if [ ! -d "$cached" ]; then
    echo "fetching LLVM's tools into $cached" >&2
    rm -rf "$cached.part"
    scripts/conda.sh "$cached.part" "${packages[@]}"
    mv "$cached.part" "$cached"
fi
echo "$cached/bin/llvm-profdata-${version%%.*}"
