#!/usr/bin/env bash
# A machine beside the cluster of cluster.sh, at 10.0.0.2, with the users and directories of weft's package.
# usage: machine.sh start               it ends with the cluster
#        machine.sh enter COMMAND...
# The machine has no systemd. Under the name systemctl, this script stands in for weft's units.
set -euo pipefail
disk=/run/cluster/machine

boot() {
    local user number=2000
    mount -t overlay -o lowerdir=/etc,upperdir=$disk/etc,workdir=$disk/work etc /etc
    mount -t tmpfs -o mode=755 lib /var/lib
    mkdir -p /etc/weft.d
    mount -t tmpfs -o mode=755 settings /etc/weft.d
    for user in weft weft-proxy billing reports; do
        number=$((number + 1))
        id $user >/dev/null 2>&1 || useradd --no-log-init --user-group --uid $number $user
    done
    install -d -o weft /var/lib/weft
    install -d -o weft-proxy /var/lib/weft-proxy
    install -d -m 2750 -o weft -g weft-proxy /var/lib/weft-tokens

    # Nothing answers at this address, so only weft resolves names.
    rm -f /etc/resolv.conf
    echo nameserver 10.0.0.53 >/etc/resolv.conf

    touch $disk/bin/weft
    mount --bind "$WEFT_BIN" $disk/bin/weft
    install "$0" $disk/bin/systemctl
    echo $$ >$disk/pid
    exec sleep infinity
}

is_active() { [ -e "$disk/$1.pid" ] && [ -e "/proc/$(<"$disk/$1.pid")/exe" ]; }

start_unit() {
    local command=(weft transparent run -- --concurrency 1)
    if is_active "$1"; then return; fi
    [ "$1" != weft ] ||
        command=(setpriv --reuid weft --regid weft --clear-groups weft agent --config-dir /etc/weft.d --data-dir /var/lib/weft)
    "${command[@]}" </dev/null >>"$disk/$1.log" 2>&1 &
    echo $! >"$disk/$1.pid"
    timeout 60 bash -c 'until curl -sf -o /dev/null 127.0.0.1:8500/v1/status/leader; do sleep 0.2; done'
}

if [ "${0##*/}" = systemctl ]; then
    unit=$(basename -- "${*: -1}" .service)
    case "$1 $unit" in
        cat*) ;;
        *weft-proxies) exit 1 ;;
        is-*) is_active "$unit" ;;
        enable* | start*) start_unit "$unit" ;;
        reload*) kill -HUP "$(<"$disk/$unit.pid")" ;;
        *) exit 1 ;;
    esac
    exit
fi

case ${1:?expected start or enter} in
    start)
        mkdir -p $disk/{etc,work,bin}
        ip netns add machine
        ip link add machine master eth0 up type veth peer name eth0 netns machine
        ip -netns machine -batch - <<IP
link set lo up
link set eth0 up
address add 10.0.0.2/24 dev eth0
route add default via 10.0.0.1
IP
        ip netns exec machine "$0" boot </dev/null >$disk/boot.log 2>&1 &
        timeout 60 bash -c "until [ -s $disk/pid ]; do sleep 0.1; done"
        ;;
    boot) boot ;;
    enter) exec nsenter --target "$(<$disk/pid)" --mount --net env -i PATH=$disk/bin:/usr/sbin:/usr/bin "${@:2}" ;;
    *) echo "$1: expected start or enter" >&2; exit 2 ;;
esac
