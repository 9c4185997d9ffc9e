#!/usr/bin/env bash
# Writes the rules of a Kubernetes node with this machine's nft, which the image contains, beside a set from Debian 13's.
# Needs root.
set -Eeuo pipefail
here=$(cd "$(dirname "$0")" && pwd)
source "$here/../checks.sh"
[ $# = 1 ] || exec unshare --net "$0" "$("$here/system.sh" current)"
system=$1

chroot "$system" nft 'add table inet other; add set inet other addresses { type ipv4_addr; }'
load() { nft -f "$here/../../../k8s/testdata/nftables/$1.nft" >/dev/null; }
load node_without_probes
load node_dual_stack
prints 'snat ip6 to' chroot "$system" nft list ruleset
load node_ipv4
prints 'snat ip to' chroot "$system" nft list ruleset
prints_no 'snat ip6 to' chroot "$system" nft list ruleset
say "$(nft --version) writes the rules beside a set of $(chroot "$system" nft --version)"
