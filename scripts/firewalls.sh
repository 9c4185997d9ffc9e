#!/usr/bin/env bash
# Provides the firewalls for the tests of real hosts, and prints the directory with firewalld and fail2ban. These two are
# only unpacked, because installing them would start them on this machine.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/env.sh

scripts/packages.sh dbus haproxy iptables python3-firewall python3-nftables ufw >&2

dir=$WEFT_CACHE/firewalls
if [ ! -d "$dir" ]; then
    mkdir -p "$WEFT_CACHE"
    work=$(mktemp -d "$dir.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    (cd "$work" && apt-get download -qq fail2ban firewalld >&2)
    for package in "$work"/*.deb; do dpkg -x "$package" "$work/root"; done
    mv "$work/root" "$dir"
fi
echo "$dir"
