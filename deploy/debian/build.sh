#!/usr/bin/env bash
# Builds the Debian package of a stripped weft binary. The build is reproducible.
# usage: build.sh BINARY OUTDIR [VERSION]        VERSION: default is the binary's; COMPRESSION=none is faster, for tests
# WEFT_ARCH names the architecture of a binary for another processor.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$here/../..
source "$root/scripts/env.sh"
source "$root/scripts/architecture.sh"
binary=$(realpath "$1")
mkdir -p "$2"
out=$(cd "$2" && pwd)
version=${3:-$("${emulator[@]}" "$binary" version | sed -n 's/^weft v//p')}
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct)}

"$root/scripts/packages.sh" debhelper dpkg-dev fakeroot
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/weft"
cd "$work/weft"
cp -r "$here" debian
mv debian/weft.hcl .
rm debian/build.sh
cp "$root"/deploy/systemd/*.service debian/
"$root/scripts/install.sh" "$binary" "$PWD/made" >/dev/null
cat >debian/changelog <<CHANGES
weft ($version) unstable; urgency=medium

  * Version $version. See the page "Upgrade notes" of the book for the changes.

 -- The weft authors <weft@example.org>  $(date -u -R -d "@$SOURCE_DATE_EPOCH")
CHANGES
if [ -n "$cross" ]; then
    # The cross compiler's libraries would make the package depend on their own packages and versions.
    glibc=$(readelf --version-info "$binary" | grep -oP 'GLIBC_\K[0-9.]+' | sort --version-sort | tail -n 1)
    sed "s/ libc6.*/ libc6 (>= $glibc)/" "$(dpkg-query --control-path "libc6-$architecture-cross" shlibs)" >debian/shlibs.local
    echo 'libgcc_s 1 libgcc-s1' >>debian/shlibs.local
fi
export COMPRESSION=${COMPRESSION:-xz}
dpkg-buildpackage -b -us -uc ${cross:+--host-arch "$architecture"} >"$work/log" 2>&1 || { cat "$work/log" >&2; exit 1; }
mv "$work"/weft_*.deb "$out/"
ls "$out"/weft_"$version"_"$architecture".deb
