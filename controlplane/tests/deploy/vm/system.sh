#!/usr/bin/env bash
# Prints the folder with the root file system of a virtual machine, and builds it the first time. Needs root.
# usage: system.sh current|oldest
#   current   Debian 13
#   oldest    Debian 12 with the kernel of Debian 11, whose nft is in /opt/old-nft
set -euo pipefail
source "$(dirname "$0")/../../../../scripts/env.sh"
case $1 in
    current) suite=trixie kernel_suite=trixie ;;
    oldest) suite=bookworm kernel_suite=bullseye ;;
    *) echo "$1: expected current or oldest" >&2; exit 2 ;;
esac
packages=systemd,systemd-sysv,udev,kmod,dbus,adduser,ca-certificates,netbase,iproute2,nftables,firewalld,python3,curl,dropbear-bin
system=$WEFT_CACHE/vm-$suite-$kernel_suite-$(cksum <<<$packages | cut -d ' ' -f 1)

# Prints the Debian mirror that this machine uses.
own_mirror() { apt-get indextargets --format "\$(REPO_URI)" 'Label: Debian' | sed -n 1p; }

build() {
    work=$(mktemp -d "$system.XXXXXX")
    trap 'rm -rf --one-file-system "$work"' EXIT
    mmdebstrap --quiet --variant=apt --architectures=amd64 --include=$packages "$suite" "$work/root"

    # The kernel is only unpacked. It has NVMe and ext4 built in, so it needs no initrd.
    mmdebstrap --quiet --variant=extract --architectures=amd64 --include=linux-image-cloud-amd64,nftables \
        "$kernel_suite" "$work/kernel" "${DEBIAN_MIRROR:-$(own_mirror)}"
    local modules
    modules=$(find "$work/kernel" -type d -path '*/lib/modules/*' -prune)
    mkdir -p "$work/root/usr/lib/modules"
    cp -L "$work"/kernel/boot/vmlinuz-* "$work/root/boot/vmlinuz"
    mv "$modules" "$work/root/usr/lib/modules/"
    chroot "$work/root" depmod "${modules##*/}"

    if [ "$kernel_suite" != "$suite" ]; then
        mkdir "$work/root/opt/old-nft"
        cp -a "$work"/kernel/usr/{sbin/nft,lib/*/libnft*} "$work/root/opt/old-nft/"
    fi
    mv "$work/root" "$system"
}

[ -d "$system" ] || build >&2
echo "$system"
