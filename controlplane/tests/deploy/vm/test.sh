#!/usr/bin/env bash
# Tests a transparent machine on another kernel: a virtual machine with the package, systemd, cgroups v2 and firewalld.
# The server, the services `front` and `db`, and the hosts without a proxy run outside it, where they need no emulation:
#
#   front ─> api in the guest         10.80.0.5, fd80::5   callers that firewalld admits
#   worker in the guest ─> db         10.80.0.9, fd80::9   strangers
#                                     10.80.0.77           a host outside the mesh
#
# usage: test.sh BINARY current|oldest        needs root on x86-64, but no KVM. system.sh describes the two systems
set -Eeuo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$here/../../../..
if [ -z "${IS_ISOLATED:-}" ]; then
    "$root/scripts/packages.sh" debhelper dpkg-dev fakeroot mmdebstrap openssh-client qemu-system-x86 systemd
    # The test has no network.
    { "$root/scripts/cargo-tool.sh" mdbook; "$root/scripts/envoy.sh"; "$here/system.sh" "$2"; } >/dev/null
    IS_ISOLATED=1 exec unshare --net --pid --fork --kill-child --mount-proc "$0" "$@"
fi

binary=$(realpath "$1")
system=$2
patience=300
work=$(mktemp -d /var/tmp/weft-vm.XXXXXX)
# shellcheck source=../checks.sh
source "$here/../checks.sh"
source "$here/guest.sh"

finish() {
    local status=$?
    if [ $status != 0 ]; then
        tail -n 20 "$work/console" "$work"/*.log >&2 || true
        guest journalctl --no-pager -n 60 >&2 || true
    fi
    umount --quiet "$work/root" || true
    rm -rf "$work"
}
trap finish EXIT

weft() { WEFT_HTTP_TOKEN_FILE=$work/server/management.token "$binary" "$@"; }
configure() { weft config write - <<<"$1" >/dev/null; }
set_mode() { configure "Kind = \"proxy-defaults\" Name = \"global\" MutualTLSMode = \"$1\""; }

# What curl's verbose output says if a sidecar closes the connection.
closed='reset by peer|Empty reply'
call_from() { curl -sSf -m 10 --interface "$1" "${@:2}" "$([[ $1 = *:* ]] && echo '[fd80::2]' || echo 10.80.0.2):8080"; }
is_admitted() { prints "^$1\$" call_from "$1"; }
# firewalld answers with an ICMP error, which only the verbose output names.
is_filtered() { fails_with 'No route to host|Permission denied' call_from "$1" --verbose; }
# curl takes the sidecar's TLS alert for a response of HTTP/0.9.
needs_tls() { fails_with 'Received HTTP/0.9|reset by peer' call_from "$1" --verbose; }
is_closed() { fails_with 'Connection refused' call_from "$1" --verbose; }
firewall_holds() { is_admitted 10.80.0.5 && is_admitted fd80::5 && is_filtered 10.80.0.9 && is_filtered fd80::9; }
as_worker() { guest "systemd-run --quiet --wait --pipe --collect --uid worker --slice worker.slice $1"; }
# `weft verify` probes as a slice only while a process runs in it.
keep_worker_running() { guest 'systemd-run --quiet --uid worker --slice worker.slice sleep infinity'; }
call_outside() { as_worker 'curl -sSv -m 20 -o /dev/null 10.80.0.77'; }
reaches_outside() { prints '200 OK' call_outside; }
front_calls_api() { curl -sS -m 20 127.0.0.1:5000 "$@"; }
mesh_works() {
    prints '^10.80.0.1$' front_calls_api && as_worker 'curl -sSf -m 20 -o /dev/null db.virtual.consul'
}
is_in_mesh() { until_ok guest 'weft transparent status'; until_ok mesh_works; }

# firewall-cmd gives up too early for an emulated processor: firewalld call|get-property NAME
firewalld() { guest "busctl --timeout 600 $1 org.fedoraproject.FirewallD1 /org/fedoraproject/FirewallD1 org.fedoraproject.FirewallD1 $2"; }
add_rich_rule() {
    local name=org.fedoraproject.FirewallD1
    guest "busctl --quiet --timeout 600 call $name /${name//.//} $name.zone addRichRule ssi public 'rule family=ipv4 $1' 0"
}
firewalld_runs() { prints RUNNING firewalld get-property state; }

hide_module() { guest "echo 'install $1 /bin/false' >/etc/modprobe.d/hidden.conf"; }
unload_module() { hide_module "$1"; until_ok guest "[ ! -d /sys/module/$1 ] || rmmod $1"; }
restore_module() { guest 'rm /etc/modprobe.d/hidden.conf'; }
traces() { guest 'nft list tables && find /etc -name "*transparent*"'; }

start_mesh() {
    make_network
    for address in 10.80.0.{5,9,77}/24; do ip address add "$address" dev lan; done
    for address in fd80::{5,9}/64; do ip address add "$address" dev lan nodad preferred_lft 0; done
    python3 "$here/traffic.py" serve 10.80.0.77 80 &
    python3 "$here/traffic.py" serve 127.0.0.1 9100 &

    "$binary" init --config-dir "$work/server" --data-dir "$work/data" --bind 10.80.0.1 >/dev/null
    "$binary" agent --config-dir "$work/server" --node server >"$work/server.log" 2>&1 &
    until_ok configure 'Kind = "mesh" AllowEnablingPermissiveMutualTLS = true'
    set_mode permissive
    weft services register - >/dev/null <<'HCL'
service { name = "db" port = 9100 connect { sidecar_service {} } }
service { name = "front" connect { sidecar_service { proxy { upstreams = [{ destination_name = "api", local_bind_port = 5000 }] } } } }
HCL
    for service in db front; do
        weft connect proxy --sidecar-for $service --admin-bind 127.0.0.1:0 --state-dir '' >"$work/$service.log" 2>&1 &
    done
    weft intention create front api >/dev/null
    weft intention create worker db >/dev/null
}

start_guest() {
    cp -r "$here/files" "$work/files"
    strip -o "$work/weft" "$binary"
    COMPRESSION=none "$root/deploy/debian/build.sh" "$work/weft" "$work/files/srv" >/dev/null
    cp "$here/traffic.py" "$work/files/srv/"
    install -D "$("$root/scripts/envoy.sh")" "$work/files/usr/bin/envoy"
    weft machine token --for guest --service api,worker >"$work/files/etc/weft.d/join.token"
    make_disk "$("$here/system.sh" "$system")"

    boot
    guest 'useradd --system api && useradd --system worker && dpkg -i /srv/weft_*.deb' >/dev/null
    guest 'systemctl enable --quiet --now api weft'
    for caller in 10.80.0.9 fd80::9; do until_ok is_admitted $caller; done
    prints '^cgroup2fs$' guest 'stat -f -c %T /sys/fs/cgroup'
    say "$(guest 'uname -sr; dpkg-query -W nftables systemd firewalld' | tr '\t' ' ' | paste -sd ,)"
}

the_unit_finds_its_address() {
    prints '172.17.0.1' guest 'ip address show docker0'
    prints '^guest +10.80.0.2\b' weft members
}

missing_features_are_named_before_any_change() {
    local enable='weft transparent enable --owner worker=worker'
    for module in nf_tables nft_{ct,nat,chain_nat,redir,reject_inet,fib_inet,socket,dup_ipv4,dup_ipv6}; do
        unload_module "$module"
        fails_with "kernel module.* $module" guest "$enable"
    done
    unload_module nft_redir
    fails_with 'lacks redirection' guest 'weft connect redirect-traffic --proxy-uid 5678 --proxy-inbound-port 8080'
    restore_module

    if [ "$system" = oldest ]; then
        fails_with 'nft 1\.0' guest "PATH=/opt/old-nft:\$PATH LD_LIBRARY_PATH=/opt/old-nft $enable"
        fails_with 'Linux 5\.13' guest "$enable.slice"
    fi
    prints_no 'weft|transparent' traces
}

a_pod_is_redirected_without_fib() {
    unload_module nft_fib_inet
    unload_module nft_fib_ipv4
    # The application stands in for the proxy, and a pod's rules lead every port to it.
    guest 'weft connect redirect-traffic --proxy-uid 5678 --proxy-inbound-port 8080 --proxy-outbound-port 8080 \
        --exclude-inbound-port 22 --exclude-outbound-port 8300'
    prints '^10.80.0.1$' curl -sS -m 20 10.80.0.2:81
    guest 'curl -sSf -m 20 -o /dev/null 10.80.0.77:81 && weft connect redirect-traffic --remove'
    restore_module
}

tproxy_fails_closed_without_its_routing_rule() {
    local redirect='weft connect redirect-traffic --proxy-id marked-sidecar-proxy --proxy-uid 0 --open-other-ports'
    local token
    token="--token $(cat "$work/server/management.token")"
    guest "weft services register $token -" >/dev/null <<'HCL'
service { name = "marked" port = 9 connect { sidecar_service { proxy { mode = "transparent" transparent_proxy { tproxy = true } } } } }
HCL
    guest "systemd-run --quiet --unit marked weft connect proxy --sidecar-for marked $token"
    guest "$redirect --exclude-outbound-port 8300 $token"
    until_ok reaches_outside
    prints fwmark guest 'ip rule'

    guest 'systemctl restart systemd-networkd'
    until_ok prints_no fwmark guest 'ip rule'
    fails_with 'Connection timed out' call_outside
    guest "weft connect redirect-traffic --remove && systemctl stop marked && weft services deregister --id marked $token" >/dev/null
    reaches_outside
}

firewalld_decides_as_before() {
    local owner=worker.slice
    [ "$system" = current ] || owner=worker
    guest 'systemctl stop worker.slice && systemctl enable --quiet --now firewalld'
    until_ok firewalld_runs
    firewall_holds

    guest "weft transparent enable --owner worker=$owner" | sed 's/^/    /'
    for trace in '^table inet weft' transparent; do prints "$trace" traces; done
    firewall_holds
    is_in_mesh
    firewalld call reload
    firewall_holds
    mesh_works
}

a_dead_application_refuses_connections() {
    guest 'systemctl stop api'
    is_closed 10.80.0.5
    guest 'systemctl start api'
    until_ok firewall_holds
}

verify_finds_a_way_around_the_sidecar() {
    set_mode strict
    until_ok needs_tls 10.80.0.5
    needs_tls fd80::5
    keep_worker_running
    until_ok weft verify

    guest 'systemctl stop weft-transparent && nft delete table inet weft_machine && systemctl start weft-proxies'
    is_admitted 10.80.0.5
    until_ok prints '✕ closed +api at 10.80.0.2:8080' weft verify api
    guest 'systemctl start weft-transparent'
    until_ok weft verify
    is_in_mesh
}

paused_downloads_stay_within_the_memory_limit() {
    local unit=/sys/fs/cgroup/system.slice/weft-transparent.service
    local held
    # The values of a machine with 16 GB. With its own, the guest would limit the buffers before the proxy does.
    guest 'echo 190000 254000 380000 >/proc/sys/net/ipv4/tcp_mem'
    guest 'systemctl set-property --runtime weft-transparent MemoryMax=256M && systemctl restart weft-transparent'
    is_in_mesh

    held=$(as_worker 'python3 /srv/traffic.py pause 10.80.0.77 80')
    say "  100 downloads hold $held MiB"
    # The manual allows a quarter of the limit, and 1 MiB for each connection.
    ((held > 0 && held <= 64 + 100))
    prints '^oom_kill 0$' guest "cat $unit/memory.events"
}

the_first_call_after_a_boot_has_its_identity() {
    reaches_outside
    configure 'Kind = "service-defaults" Name = "worker" Outside = "deny"'
    until_ok fails_with "$closed" call_outside
    guest 'systemctl enable --quiet --no-reload first-calls'
    until_ok weft verify worker
    power_off

    boot
    until_ok firewalld_runs
    until_ok guest 'systemctl is-active first-calls'
    prints '^000 200 $' guest 'cat /run/first-calls'
    is_in_mesh
    needs_tls 10.80.0.5
}

a_boot_without_a_module_and_ipv6_keeps_the_service_closed() {
    hide_module nft_dup_ipv4
    power_off

    boot ipv6.disable=1
    until_ok firewalld_runs
    until_ok prints 'lacks .*nft_dup_ipv4' guest 'weft transparent status'
    until_ok prints 'machine-fault' weft lint
    # The firewall now sees the sidecar's port, which it has not admitted so far.
    fails_with "$closed" front_calls_api --verbose
    add_rich_rule 'source address=10.80.0.1 port port=21000 protocol=tcp accept'
    until_ok mesh_works
    is_closed 10.80.0.5
    fails_with "$closed" call_outside

    # firewalld would admit a redirected connection from anybody.
    set_mode permissive
    until_ok weft proxies --wait 0 --service api
    is_filtered 10.80.0.9
    set_mode strict

    restore_module
    firewalld call reload
    is_in_mesh
    keep_worker_running
    until_ok weft verify
}

envoy_compiles_lua_in_the_unit() {
    configure 'Kind = "service-defaults" Name = "api" Protocol = "http"'
    # The guest still lacks IPv6, so Envoy would reject any resource with these networks.
    weft intention create --network fd80::5 api >/dev/null
    configure 'Kind = "service-defaults" Name = "far" Destination { Addresses = ["fd81::/64"] Ports = [80] Direct = true }'
    weft intention create worker far >/dev/null
    guest 'echo proxy = \"envoy\" >>/etc/weft-transparent.hcl && systemctl restart weft-transparent'
    until_ok prints '"Program": *"envoy"' weft proxies --service api --format json
    is_in_mesh
    python3 "$here/traffic.py" upgrade 127.0.0.1 5000
    until_ok weft verify
}

disable_leaves_only_the_firewall() {
    guest 'weft transparent disable' >/dev/null
    guest 'nft list tables' | diff <(echo 'table inet firewalld') -
    is_admitted 10.80.0.5
    is_filtered 10.80.0.9
}

# Each step begins with the machine that the one before has left.
steps=(
    start_mesh
    start_guest
    the_unit_finds_its_address
    missing_features_are_named_before_any_change
    a_pod_is_redirected_without_fib
    tproxy_fails_closed_without_its_routing_rule
    firewalld_decides_as_before
    a_dead_application_refuses_connections
    verify_finds_a_way_around_the_sidecar
    paused_downloads_stay_within_the_memory_limit
    the_first_call_after_a_boot_has_its_identity
    a_boot_without_a_module_and_ipv6_keeps_the_service_closed
    envoy_compiles_lua_in_the_unit
    disable_leaves_only_the_firewall
)
for step in "${steps[@]}"; do
    "$step"
    say "$SECONDS s: ${step//_/ }"
done
