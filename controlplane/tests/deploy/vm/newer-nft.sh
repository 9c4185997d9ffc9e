#!/usr/bin/env bash
# Writes the rules of a Kubernetes node with this machine's nft, which the image contains, beside a set from Debian 13's.
# Needs root.
set -Eeuo pipefail
here=$(cd "$(dirname "$0")" && pwd)
source "$here/../checks.sh"
[ $# = 1 ] || exec unshare --net "$0" "$("$here/system.sh" current)"
system=$1

chroot "$system" nft 'add table inet other; add set inet other addresses { type ipv4_addr; }'
for rules in node_without_probes node_dual_stack node_ipv4; do
    nft -f "$here/../../../k8s/testdata/nftables/$rules.nft" >/dev/null
done
prints 'snat ip to' chroot "$system" nft list ruleset
chroot "$system" nft list ruleset | fails grep 'snat ip6 to'
say "$(nft --version) writes the rules beside a set of $(chroot "$system" nft --version)"
