#!/usr/bin/env bash
# Tests the arm64 files of a release under QEMU's user-mode emulation: the demo, and data that both architectures read.
# usage: test.sh FOLDER BINARY        BINARY: weft for this machine. Needs root
set -Eeuo pipefail
[ -n "${IS_ISOLATED:-}" ] || IS_ISOLATED=1 exec unshare --net --pid --fork --kill-child --mount-proc "$0" "$@"
here=$(cd "$(dirname "$0")" && pwd)
source "$here/../checks.sh"
release=$1
native=$2
work=$(mktemp -d /var/tmp/weft-arm64.XXXXXX)
trap 'rm -rf "$work"' EXIT
ip link set lo up

version=$("$native" version | sed -n 's/^weft v//p')
package=$release/weft_${version}_arm64.deb
mkdir "$work/image"
tar -xf "$release/weft_${version}_linux_arm64_image.tar.gz" -C "$work/image"
umoci raw unpack --image "$work/image:$version" "$work/root"
tar -xOf "$release/weft_${version}_linux_arm64.tar.gz" weft | cmp - "$work/root/usr/bin/weft"
dpkg-deb --fsys-tarfile "$package" | tar -xO ./usr/bin/weft | cmp - "$work/root/usr/bin/weft"
prints '^arm64$' dpkg-deb --field "$package" Architecture
prints '^libc6 \(>= 2\.34\), libgcc-s1, adduser$' dpkg-deb --field "$package" Depends
prints '"architecture":"arm64"' grep -o '"architecture":"[^"]*"' "$work/image/index.json"
# QEMU does not emulate the sockets of netfilter, so nft can only be loaded.
qemu-aarch64 -L "$work/root" "$work/root/lib/ld-linux-aarch64.so.1" --list "$work/root/usr/bin/nft" >/dev/null
say "the package, the archive and the image have the same binary"

emulated=$work/weft
printf '#!/bin/sh\nexec qemu-aarch64 -L %s %s/usr/bin/weft "$@"\n' "$work/root" "$work/root" >"$emulated"
chmod +x "$emulated"
WEFT_BIN=$emulated "$here/../../../../deploy/demo/demo.sh" --once
say "the demo works with the libraries of the image"

# RocksDB and the Raft log compute their checksums with other instructions on each processor.
written=0
for server in "$emulated" "$native" "$emulated"; do
    "$server" agent --server --bootstrap-expect 1 --bind 127.0.0.1 --data-dir "$work/data" --log-level error &
    agent=$!
    written=$((written + 1))
    until_ok "$native" kv put "key-$written" "$(seq 5000)"
    for key in $(seq $written); do "$native" kv get "key-$key" | cmp - <(seq 5000); done
    kill $agent
    wait $agent
done
say "servers of both architectures read each other's data"
