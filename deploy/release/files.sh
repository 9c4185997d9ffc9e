#!/usr/bin/env bash
# Builds the files of a release for one architecture: archive, Debian package, image, debug symbols and SBOM.
# usage: [WEFT_ARCH=arm64] files.sh OUTDIR
set -euo pipefail
out=$(realpath "$1")
cd "$(dirname "$0")/../.."
source scripts/env.sh
source scripts/architecture.sh

scripts/dist.sh weft
binary=$dist/stripped/weft
version=$("${emulator[@]}" "$binary" version | sed -n 's/^weft v//p')
name=weft_${version}_linux_$architecture
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
work=$(mktemp -d /var/tmp/weft-release.XXXXXX)
trap 'rm -rf "$work"' EXIT

# Packs a directory reproducibly: pack DIRECTORY FILE
pack() { (cd "$1" && tar --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c -- *) | gzip -9n >"$2"; }

archive() {
    local files=$work/files made=$work/made
    scripts/install.sh "$binary" "$made" >/dev/null
    mkdir -p "$files/completions"
    cp "$made/bin/weft" LICENSE "$files/"
    cp "$made/share/bash-completion/completions/weft" "$files/completions/weft.bash"
    cp "$made"/share/zsh/site-functions/_weft "$made"/share/fish/vendor_completions.d/weft.fish "$files/completions/"
    cp -r "$made/share/man" "$files/man"
    cp -r "$made/share/doc/weft/manual" "$files/manual"
    cp -r deploy/systemd "$files/systemd"
    pack "$files" "$out/$name.tar.gz"
}

image() {
    if [ -n "$cross" ]; then
        # The libraries come from the same release as those that the binary was linked with.
        mmdebstrap --quiet --variant=extract --architectures="$architecture" --include=nftables,libgcc-s1 \
            "$(source /etc/os-release && echo "$VERSION_CODENAME")" "$work/system"
        [ -e "$work/system/lib" ] || ln -s usr/lib "$work/system/lib"
    fi
    python3 -B deploy/image/image.py "$binary" "$work/image" ${cross:+"$work/system"}
    pack "$work/image" "$out/${name}_image.tar.gz"
}

archive
deploy/debian/build.sh "$binary" "$out" >/dev/null
image
mkdir "$work/debug"
cp "$binary.debug" "$work/debug/"
pack "$work/debug" "$out/${name}_debug.tar.gz"
scripts/sbom.sh "$out/weft_${version}${cross:+_$architecture}_sbom.cdx.json"
