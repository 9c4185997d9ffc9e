#!/usr/bin/env bash
# Prints the path of an archive of a minimal Debian with systemd, and builds it the first time. Needs root.
# usage: system.sh SUITE [PACKAGE,...]
set -euo pipefail
root=$(cd "$(dirname "$0")/../../../.." && pwd)
source "$root/scripts/env.sh"
suite=$1
packages=${2:-}
minimal=$WEFT_CACHE/debian-$suite.tar
system=$minimal
[ -z "$packages" ] || system=$WEFT_CACHE/debian-$suite-$(cksum <<<"$packages" | cut -d ' ' -f 1).tar

if [ -s "$system" ]; then
    echo "$system"
    exit
fi
[ -n "${HAS_OWN_MOUNTS:-}" ] || HAS_OWN_MOUNTS=1 exec unshare --mount "$0" "$@"

build_minimal() {
    "$root/scripts/packages.sh" mmdebstrap
    mmdebstrap --quiet --format=tar --variant=minbase \
        --include=systemd,systemd-sysv,dbus,adduser,ca-certificates,procps,iproute2,curl,busybox "$suite" "$minimal.new"
    mv "$minimal.new" "$minimal"
}

# Adding packages to the minimal system takes a fraction of the time of a new one.
add_packages() {
    work=$(mktemp -d)
    mount -t tmpfs -o mode=755 tmpfs "$work"
    trap 'umount "$work"; rmdir "$work"' EXIT
    tar -xf "$minimal" -C "$work"
    cp --remove-destination /etc/resolv.conf "$work/etc"

    # Packages must not start their services on the caller's network.
    install /dev/stdin "$work/usr/sbin/policy-rc.d" <<<$'#!/bin/sh\nexit 101'
    DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 unshare --mount --pid --fork --kill-child --root "$work" sh -ec "
        mount -t proc proc /proc
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends -o Dpkg::Use-Pty=0 ${packages//,/ }
        apt-get clean" >"$system.log" 2>&1 || { tail -n 30 "$system.log"; return 1; }
    rm -r "$system.log" "$work/usr/sbin/policy-rc.d" "$work"/var/lib/apt/lists/*

    tar -cf "$system.new" --numeric-owner -C "$work" .
    mv "$system.new" "$system"
}

# Stages overlap, and several of them need the same archive.
mkdir -p "$WEFT_CACHE"
{
    flock 9
    [ -s "$minimal" ] || build_minimal
    [ -s "$system" ] || add_packages
} 9>"$minimal.lock" >&2
echo "$system"
