#!/usr/bin/env bash
# Boots machines at once from one image, with the cloud-init file of the page "Join an autoscaling group". They outlast an
# outage of the server and a partition, and leave nothing behind when they end.
# usage: fleet.sh BINARY        needs root. MACHINES: their number, from 6 to 50
set -Eeuo pipefail
count=${MACHINES:-50}
packages=nftables,python3,cloud-init
declare -A number=([server]=10)
mapfile -t fleet < <(seq -f 'vm-%g' "$count")
for index in "${!fleet[@]}"; do number[${fleet[index]}]=$((100 + index)); done
# shellcheck source=../machines.sh
source "$(dirname "$0")/../machines.sh"

away=20
block() { step "$1" machine-groups; }
api() { admin "curl -sf -H \"X-Consul-Token: \$(cat \$WEFT_HTTP_TOKEN_FILE)\" '127.0.0.1:8500/v1/$1'"; }
has() { [ "$(api "$2" | python3 -c 'import json, sys; print(len(json.load(sys.stdin)))')" = "$1" ]; }
healthy() { has "$1" 'health/connect/web?passing'; }
# The list has the time of each join, so it also shows a machine that was removed and has returned.
unchanged() { api weft/machines | cmp - "$work/machines"; }
traces() { admin 'weft catalog nodes; weft catalog services; weft members; weft acl token list; weft machine list'; }
pull_plug() { kill -KILL "$(pgrep -P "${container[$1]}")"; unset "container[$1]"; }

prepare "$1"
rm -f "$work/base/etc/cloud/cloud.cfg.d/90_dpkg.cfg"
printf 'datasource_list: [NoCloud]\nnetwork: {config: disabled}\nssh_genkeytypes: []\nlocale: false\n' >"$work/base/etc/cloud/cloud.cfg.d/99-test.cfg"
chroot "$work/base" sh -c 'dpkg -i /srv/weft_*.deb' >/dev/null

new_disk server
touch "$work/server/root/etc/cloud/cloud-init.disabled"
boot server
on server sh -c 'weft init && systemctl enable --quiet --now weft' >/dev/null
until_ok admin "$(block token | sed "s/--ephemeral/&=${away}s/")"
traces >"$work/traces"
block cloud-init | sed "s/TOKEN/$(admin 'cat join.token')/" >"$work/server/root/srv/user-data"
on server cloud-init schema --config-file /srv/user-data

# The server answers only when all agents are waiting for it, so that they join at the same time.
ip link set server down
for host in "${fleet[@]}"; do
    new_disk "$host"
    seed=$work/$host/root/var/lib/cloud/seed/nocloud
    install -D "$work/server/root/srv/user-data" "$seed/user-data"
    printf 'instance-id: %s\nlocal-hostname: image\n' "$host" >"$seed/meta-data"
    boot "$host"
done
for host in "${fleet[@]}"; do until_ok test -e "$work/$host/root/var/lib/weft/machine.pending.json"; done
ip link set server up
began=$SECONDS
until_ok has "$count" weft/machines
say "$count machines have joined within $((SECONDS - began)) s"
patience=180 until_ok healthy "$count"
prints "$count of 50" admin "$(block check)"
on vm-1 cloud-init status --wait >/dev/null
[ "$(grep -ho '"key":"[^"]*"' "$work"/vm-*/root/var/lib/weft/machine.json | sort -u | wc -l)" = "$count" ]
say "each has its own key, and a healthy sidecar after $((SECONDS - began)) s"

api weft/machines >"$work/machines"
on vm-1 systemctl restart weft
on vm-2 systemctl reboot || true
wait "${container[vm-2]}" || true
boot vm-2
until_ok on vm-2 systemctl is-active weft
on server systemctl stop weft
sleep $((away + 10))
on server systemctl start weft
until_ok healthy "$count"
until_ok unchanged
say "a restart, a reboot and an outage of the server remove no machine"

zone=("${fleet[@]:0:count/3}")
for host in "${zone[@]}"; do ip link set "$host" nomaster; done
until_ok healthy $((count - ${#zone[@]}))
sleep $((away + 10))
unchanged
for host in "${zone[@]}"; do ip link set "$host" master lan; done
until_ok healthy "$count"
unchanged
say "neither does a partition of ${#zone[@]} machines"

pull_plug "${fleet[-1]}"
until_ok has $((count - 1)) weft/machines
for host in "${zone[@]}"; do pull_plug "$host"; done
until_ok healthy $((count - 1 - ${#zone[@]}))
prints "Removed ${#zone[@]} machines" admin 'weft machine prune web'
for host in "${!container[@]}"; do [ "$host" = server ] || on "$host" systemctl poweroff || true; done
until_ok has 0 weft/machines
for host in "${!container[@]}"; do [ "$host" = server ] || halt "$host"; done
traces | diff "$work/traces" -
[ "$(api weft/ca/revocations | grep -o 'machine web-[0-9a-f]*' | sort -u | wc -l)" = "$count" ]
say "machines that crash or are powered off are revoked, and leave no node, service or token"
