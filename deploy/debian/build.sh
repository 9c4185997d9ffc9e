#!/usr/bin/env bash
# Builds the Debian package of a stripped weft binary. The build is reproducible.
# usage: build.sh BINARY OUTDIR [VERSION]        VERSION: default is the binary's; COMPRESSION=none is faster, for tests
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$here/../..
binary=$(realpath "$1")
mkdir -p "$2"
out=$(cd "$2" && pwd)
version=${3:-$("$binary" version | sed -n 's/^weft v//p')}
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct)}

"$root/scripts/setup.sh" debhelper dpkg-dev fakeroot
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
export COMPRESSION=${COMPRESSION:-xz}
dpkg-buildpackage -b -us -uc >"$work/log" 2>&1 || { cat "$work/log" >&2; exit 1; }
mv "$work"/weft_*.deb "$out/"
ls "$out"/weft_"$version"_*.deb
