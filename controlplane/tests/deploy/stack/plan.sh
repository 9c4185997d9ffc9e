#!/usr/bin/env bash
# Moves a machine into the mesh with only the commands that `weft transparent plan` prints. Its owners are units of one user.
# usage: plan.sh BINARY        needs root
set -Eeuo pipefail
packages=nftables,python3,cloud-init
declare -A number=([server]=10 [app-1]=11)
# shellcheck source=../machines.sh
source "$(dirname "$0")/../machines.sh"

# unit NAME COMMAND
unit() {
    printf '[Service]\nExecStart=%s\n[Install]\nWantedBy=multi-user.target\n' "$2" >"$work/app-1/root/etc/systemd/system/$1.service"
    on app-1 systemctl enable --quiet --now "$1"
}
# site NAME ADDRESS PORT
site() {
    unit "$1" "python3 -m http.server -d /srv -b $2 $3"
    until_ok on app-1 curl -sf "$2:$3"
}
plan() { on app-1 weft transparent plan "$@" >"$work/plan"; }
printed() { grep "^  $1" "$work/plan"; }
# Prints curl's verbose output for the next call of a unit.
next_call() {
    : >"$work/app-1/root/srv/$1"
    until_ok test -s "$work/app-1/root/srv/$1"
    head -n 1 "$work/app-1/root/srv/$1"
}
stranger() { on server curl -sSf -m 3 -o /dev/null "app-1:$1"; }
denied='reset by peer|Empty reply'
# curl takes the sidecar's TLS alert for a response of HTTP/0.9.
needs_tls='Received HTTP/0.9|reset by peer'

prepare "$1"
touch "$work/base/etc/cloud/cloud-init.disabled"
# A process without an identity cannot reach a virtual address.
cat >"$work/base/srv/call" <<'CALL'
while :; do
    curl -sv -m 3 -o /dev/null "$(cat /srv/address || echo localhost)" 2>&1 | paste -s >>"/srv/$1"
    sleep 0.5
done
CALL
create server
create app-1
on server sh -c 'weft init && systemctl enable --quiet --now weft' >/dev/null
site shop-api 0.0.0.0 8080
site private 127.0.0.1 8081
site exporter 0.0.0.0 9100
stranger 8080
for caller in job@a-1 other; do unit $caller "sh /srv/call $caller"; done
on app-1 nft 'add table inet host; add chain inet host input { type filter hook input priority 0; }; add rule inet host input tcp dport 23 drop'

plan --skip exporter --name shop-api=shop --owner job=job@a-1.service --owner other=other.service
sed 's/^/    /' "$work/plan"
for line in '^8080 +python3 +root +shop-api.service +shop$' '^8081 .*loopback' '^Addresses: 10.80.0.11' '^Firewalls: nftables inet host'; do
    prints "$line" cat "$work/plan"
done
until_ok admin 'weft intention create job shop'
admin "$(printed 'weft machine token')" | on app-1 sh -c 'cat >/etc/weft.d/join.token'
on app-1 sh -ec "$(printed systemctl)" 2>/dev/null

files() { on app-1 find /etc/weft.d /etc/systemd/system -type f | sort; }
files >"$work/files"
fails_with 'no such unit' on app-1 sh -ec "$(printed 'weft transparent' | sed s/other.service/missing.service/)"
files | diff "$work/files" -
say "a plan that fails leaves no file"

pids() { on app-1 systemctl show -p MainPID weft shop-api; }
pids >"$work/pids"
on app-1 sh -ec "$(printed 'weft transparent')" | sed 's/^/    /'
until_ok prints '3 registered, none failing' admin 'weft status'
on app-1 sh -c 'rm -f /etc/resolv.conf; echo nameserver 10.80.0.10 >/etc/resolv.conf; echo shop.virtual.consul >/srv/address'
until_ok prints '200 OK' next_call job@a-1
prints "$denied" next_call other
fails_with "$needs_tls" stranger 8080
stranger 9100
say "two running units of root have their own identities"

# While weft is frozen, it cannot write a rule for the unit's new cgroup.
on app-1 sh -c 'getent hosts shop.virtual.consul | cut -d " " -f 1 >/srv/address'
on app-1 systemctl kill --kill-whom=main -s STOP weft-transparent
for _ in 1 2 3; do
    on app-1 systemctl restart job@a-1
    prints '200 OK' next_call job@a-1
done
on app-1 systemctl kill --kill-whom=main -s CONT weft-transparent
say "a unit that restarts has its identity at once"

site blog 10.80.0.11 8082
stranger 8082
plan --skip exporter --name blog=team-a/blog
fails_with 'weft machine grant app-1' on app-1 sh -ec "$(printed 'weft transparent')"
admin "$(printed 'weft machine grant')"
on app-1 sh -ec "$(printed 'weft transparent')" | sed 's/^/    /'
fails_with "$needs_tls" stranger 8082
admin 'weft intention create job team-a/blog' >/dev/null
on app-1 sh -c 'echo blog.virtual.team-a.ns.consul >/srv/address'
next_call job@a-1 >/dev/null
until_ok prints '200 OK' next_call job@a-1
pids | diff "$work/pids" -
prints 'nothing to add' on app-1 weft transparent plan --skip exporter
say "a further service needs one grant, and no restart"

save_firewall() { on app-1 sh -ec '{ echo flush ruleset; nft list ruleset; } >/etc/nftables.conf'; }
has_firewall() { on app-1 systemctl is-active --quiet nftables && prints 'dport 23 drop' on app-1 nft list table inet host; }
save_firewall
prints cgroupv2 on app-1 cat /etc/nftables.conf
prints 'repair-firewall' on app-1 weft transparent status
on app-1 systemctl enable --quiet nftables

halt app-1
boot app-1
has_firewall
until_ok prints '200 OK' next_call job@a-1
prints "$denied" next_call other
until_ok on app-1 weft transparent status
save_firewall
prints 'weft-transparent.conf$' files
on app-1 weft transparent disable >/dev/null
prints_no 'weft-transparent.conf$' files
stranger 8080
say "the owners outlast a reboot, and disable removes their drop-ins"

on app-1 nft -f /etc/nftables.conf
on app-1 nft list tables | diff <(echo 'table inet host') -
say "a firewall that was saved with weft's tables loads at boot, and restores none of them after disable"
