#!/usr/bin/env bash
# Builds and tests the files of a release: Debian package, archive, image, debug symbols, SBOM, checksums. Needs root.
# usage: release.sh OUTDIR [full]      full: also test that the build is reproducible, and `cargo install`
# An amd64 machine also builds the files for arm64, unless ARM64=0.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/env.sh
unset WEFT_ARCH
mkdir -p "$1"
out=$(cd "$1" && pwd)
full=${2:-}
tests=controlplane/tests/deploy

scripts/setup.sh mmdebstrap python3-yaml runc skopeo umoci
rm -f "$out"/weft_*
deploy/release/files.sh "$out"
binary=$CARGO_TARGET_DIR/dist/stripped/weft
version=$("$binary" version | sed -n 's/^weft v//p')
architecture=$(dpkg --print-architecture)
name=weft_${version}_linux_$architecture
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
work=$(mktemp -d /var/tmp/weft-release.XXXXXX)
trap 'rm -rf "$work"; git worktree prune' EXIT
step() { echo "$SECONDS s: $*"; }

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

step "built the files for $architecture"
for suite in bookworm trixie; do
    archive_runs_on "$suite"
    step "the archive works on a minimal Debian $suite"
done
"$tests/debian/test.sh" "$binary"
step "the Debian package works under systemd"
mkdir "$work/image"
tar -xf "$out/${name}_image.tar.gz" -C "$work/image"
"$tests/image/test.sh" "$binary" "$work/image"
step "the image works"

if [ "$architecture" = amd64 ] && [ "${ARM64:-1}" != 0 ]; then
    WEFT_ARCH=arm64 deploy/release/files.sh "$out"
    step "built the files for arm64"
    "$tests/arm64/test.sh" "$out" "$binary"
    step "the files for arm64 work under emulation"
fi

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
