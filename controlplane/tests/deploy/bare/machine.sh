#!/usr/bin/env bash
# Runs a command in the clone on a minimal Debian, which is thrown away afterwards. Needs root.
# usage: machine.sh SUITE root COMMAND...    with only Debian's required packages, like the image `debian`
#        machine.sh SUITE user COMMAND...    as an ordinary user, with git, make and sudo
#
# The machine borrows Rust, the cache and the network, but no package. The clone, the home directory and the cache keep their
# paths and times, so cargo reuses the caller's builds. Nothing that the command writes reaches the caller's files.
set -euo pipefail
self=$(realpath "$0")
cd "$(dirname "$self")/../../../.."
source scripts/env.sh
clone=$(pwd -P)
suite=${1:?expected a Debian suite, such as bookworm}
account=${2:?expected root or user}
command=("${@:3}")
debian=$WEFT_CACHE/debian-$suite-minbase.tar

[[ $account =~ ^(root|user)$ ]] || { echo "$account: expected root or user" >&2; exit 2; }
[ "$(id -u)" = 0 ] || { echo "A bare machine needs root, to mount its file systems." >&2; exit 1; }

if [ $$ != 1 ]; then
    scripts/packages.sh mmdebstrap
    mkdir -p "$WEFT_CACHE" "$CARGO_TARGET_DIR"
    if [ ! -s "$debian" ]; then
        mmdebstrap --quiet --format=tar --variant=minbase "$suite" "$debian.new" >&2
        mv "$debian.new" "$debian"
    fi

    work=$(mktemp -d /var/tmp/weft-bare.XXXXXX)
    trap 'rm -rf --one-file-system "$work"' EXIT
    work=$work unshare --mount --pid --uts --fork --kill-child --propagation private "$self" "$@"
    exit
fi
root=$work/root

# The caller's variables that the command gets: where the builds are, which checks to run, and how to reach the network.
network=({http,https,no}_proxy {HTTP,HTTPS,NO}_PROXY GOPROXY NODE_EXTRA_CA_CERTS PIP_CERT PIP_INDEX_URL SSL_CERT_FILE)
environment=(LANG=C.UTF-8)
for name in HOME CARGO_HOME RUSTUP_HOME WEFT_CACHE CARGO_TARGET_DIR CARGO_INCREMENTAL ARM64 FULL ONLY TERM "${network[@]}"; do
    [ -z "${!name:-}" ] || environment+=("$name=${!name}")
done

unpack_debian() {
    mkdir "$root"
    mount --bind "$root" "$root"
    tar -xf "$debian" -C "$root"
    mount -t proc proc "$root/proc"
    mount --rbind /dev "$root/dev"
    mount --rbind /sys "$root/sys"

    # Packages must not start their services on the caller's network.
    printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"
    chmod +x "$root/usr/sbin/policy-rc.d"

    hostname bare
    { cat /etc/hosts; echo '127.0.1.1 bare'; } >"$root/etc/hosts"
    cp --remove-destination /etc/resolv.conf "$root/etc"
    # The package ca-certificates reads these when it is installed.
    [ ! -d /usr/local/share/ca-certificates ] || cp -r /usr/local/share/ca-certificates "$root/usr/local/share"
}

copy_clone() {
    mkdir -p "$root$clone"
    # Only this format keeps the fractions of a second, which cargo compares.
    tar -c --format=posix --exclude=./target . | tar -x -C "$root$clone"
}

# Shows a folder of the caller at the same path, under a layer that takes all changes. With metacopy, chown copies no data.
borrow() {
    local layer
    layer=$(mktemp -d "$work/layer.XXXXXX")
    mkdir -p "$layer"/{upper,work} "$root$1"
    mount -t overlay -o "lowerdir=$1,upperdir=$layer/upper,workdir=$layer/work,metacopy=on" overlay "$root$1"
}

# Unlike chroot, this leaves the command able to create user namespaces.
enter_root() {
    cd "$root"
    mkdir .caller
    pivot_root . .caller
    export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
    umount --lazy /.caller
    cd "$clone"
}

add_user() {
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends git make sudo >/dev/null
    useradd --no-create-home --home-dir "$HOME" --shell /bin/bash reader
    printf 'Defaults env_keep += "%s"\nreader ALL=(ALL) NOPASSWD: ALL\n' "${network[*]}" >/etc/sudoers.d/reader
    chown -R reader: "$HOME" "$clone" "${borrowed[@]}"
}

borrowed=()
for folder in "${CARGO_HOME:-$HOME/.cargo}" "${RUSTUP_HOME:-$HOME/.rustup}" "$WEFT_CACHE" "$CARGO_TARGET_DIR"; do
    [ ! -d "$folder" ] || borrowed+=("$folder")
done

unpack_debian
mkdir -p "$root$HOME"
copy_clone
for folder in "${borrowed[@]}"; do borrow "$folder"; done
enter_root

# This shell stays process 1, and reaps orphans.
if [ "$account" = root ]; then
    env -i "${environment[@]}" PATH="$PATH" "${command[@]}"
else
    add_user
    setpriv --reuid reader --regid reader --init-groups \
        env -i "${environment[@]}" USER=reader PATH=/usr/local/bin:/usr/bin:/bin "${command[@]}"
fi
