#!/usr/bin/env bash
# Builds and tests the files of a release: Debian package, archive, image, debug symbols, SBOM, checksums. Needs root.
# usage: release.sh OUTDIR [full]      full: also test that the build is reproducible, and `cargo install`
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/env.sh
mkdir -p "$1"
out=$(cd "$1" && pwd)
full=${2:-}
tests=controlplane/tests/deploy

scripts/setup.sh mmdebstrap python3-yaml runc skopeo umoci
scripts/dist.sh weft
built=$CARGO_TARGET_DIR/dist/stripped
binary=$built/weft
version=$("$binary" version | sed -n 's/^weft v//p')
architecture=$(dpkg --print-architecture)
name=weft_${version}_linux_$architecture
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
work=$(mktemp -d /var/tmp/weft-release.XXXXXX)
trap 'rm -rf "$work"; git worktree prune' EXIT
rm -f "$out"/weft_*
step() { echo "$SECONDS s: $*"; }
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

# Runs the smoke test with the unpacked archive in a minimal Debian: archive_runs_on SUITE
archive_runs_on() {
    local debian=$WEFT_CACHE/debian-$1-bare.tar root=$work/$1
    [ -s "$debian" ] || { mmdebstrap --quiet --format=tar --variant=essential "$1" "$debian.new" >&2; mv "$debian.new" "$debian"; }
    mkdir "$root" "$root/opt"
    tar -xf "$debian" -C "$root"
    tar -xf "$out/$name.tar.gz" -C "$root/opt"
    unshare --net --mount --pid --fork --kill-child bash -euc "ip link set lo up; mount -t proc proc '$root/proc'
        $tests/smoke-test.sh chroot '$root' /opt/weft"
}

archive
step "built the archive"
for suite in bookworm trixie; do
    archive_runs_on "$suite"
    step "the archive works on a minimal Debian $suite"
done
deploy/debian/build.sh "$binary" "$out" >/dev/null
step "built the Debian package"
"$tests/debian/test.sh" "$binary"
step "the Debian package works under systemd"
python3 -B deploy/image/image.py "$binary" "$work/image"
"$tests/image/test.sh" "$binary" "$work/image"
pack "$work/image" "$out/${name}_image.tar.gz"
step "built the image, and it works"
mkdir "$work/debug"
cp "$built/weft.debug" "$work/debug/"
pack "$work/debug" "$out/${name}_debug.tar.gz"
scripts/sbom.sh "$out/weft_${version}_sbom.cdx.json"

if [ -n "$full" ]; then
    git worktree add --quiet --detach "$work/again"
    (cd "$work/again" && CARGO_TARGET_DIR=$work/target scripts/dist.sh weft)
    git worktree remove --force "$work/again"
    cmp "$binary" "$work/target/dist/stripped/weft" || {
        # Kept beside the release, so that the sections of both files can be compared.
        cp "$work/target/dist/stripped/weft" "$out.second-build"
        echo "the second build differs: compare $binary with $out.second-build" >&2
        exit 1
    }
    step "the build is reproducible in another folder"
    rm -rf "$work/target"
    # Install as a user would: from a fresh clone and without scripts/env.sh.
    git clone --quiet . "$work/clone"
    (cd "$work" && env -i HOME="$HOME" PATH="$HOME/.cargo/bin:/usr/bin:/bin" CARGO_TARGET_DIR="$work/target" \
        cargo install --quiet --locked --path clone/controlplane/cli --root "$work/installed")
    unshare --net bash -euc "ip link set lo up; $tests/smoke-test.sh '$work/installed/bin/weft'"
    step "the binary from cargo install works"
fi

(cd "$out" && sha256sum weft_* >"$work/sums" && mv "$work/sums" "weft_${version}_SHA256SUMS")
ls -sh "$out"
step "the release is in $out"
