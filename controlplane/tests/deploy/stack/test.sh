#!/usr/bin/env bash
# Moves a running stack into the mesh by the page "Move an existing stack", on four machines under systemd, under load.
# Then it denies a caller, fails Redis over, reboots two machines without the server, and removes the mesh from one.
# usage: test.sh BINARY        needs root. ENVOY=FILE runs the sidecars of db-2 with this Envoy
set -Eeuo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$here/../../../..
source "$root/scripts/env.sh"
debian=$WEFT_CACHE/debian-bookworm-stack.tar
if [ -z "${IS_ISOLATED:-}" ]; then
    "$root/scripts/setup.sh" mmdebstrap systemd-container debhelper dpkg-dev fakeroot
    # The package is built later, without a network.
    "$root/scripts/cargo-tool.sh" mdbook >/dev/null
    if [ ! -s "$debian" ]; then
        packages=systemd,systemd-sysv,systemd-resolved,libnss-resolve,dbus,adduser,ca-certificates,procps,iproute2,nftables
        packages+=,curl,python3,dnsmasq-base,postgresql,mariadb-server,redis-server,redis-sentinel,nats-server
        mmdebstrap --quiet --format=tar --variant=minbase --include=$packages,rabbitmq-server,opensmtpd bookworm "$debian.new" >&2
        mv "$debian.new" "$debian"
    fi
    IS_ISOLATED=1 exec unshare --net --mount "$0" "$@"
fi

work=$(mktemp -d /var/tmp/weft-stack.XXXXXX)
declare -A number=([server]=10 [db-1]=11 [db-2]=12 [app-1]=13) container
cgroups() { find /sys/fs/cgroup -maxdepth 2 -name cgroup.procs -printf '%h\n' | grep -E '/(cgroup|unified|systemd)$'; }

on() { nsenter -t "$(pgrep -P "${container[$1]}" | head -n 1)" -m -u -i -n -p -C -r -w -- "${@:2}"; }
halt() {
    on "$1" systemctl poweroff >/dev/null 2>&1 || true
    timeout 60 tail --pid="${container[$1]}" -f /dev/null || kill -KILL "$(pgrep -P "${container[$1]}")" || true
    unset "container[$1]"
}
finish() {
    status=$?
    for host in "${!container[@]}"; do
        [ $status = 0 ] || on "$host" journalctl --no-pager -n 30 >&2 || true
        kill -KILL "$(pgrep -P "${container[$host]}")" || true
    done
    touch "$work/booted"
    wait
    for hierarchy in $(cgroups); do find "$hierarchy"/weft-stack-* -depth -type d -delete 2>/dev/null || true; done
    umount "$work"/*/root 2>/dev/null || true
    rm -rf "$work"
    exit $status
}
trap finish EXIT
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR

say() { echo "  $*"; }
fails() { if "$@"; then echo "expected a failure, but this succeeded: $*" >&2; return 1; fi; }
# Runs a command until it succeeds, for up to a minute.
until_ok() {
    local end=$((SECONDS + 60))
    while [ $SECONDS -lt $end ]; do "$@" >/dev/null 2>&1 && return; sleep 0.3; done
    echo "not within a minute: $*" >&2
    "$@"
}
prints() { { "${@:2}" || true; } 2>&1 | tee /dev/stderr | grep -E -- "$1" >/dev/null; }
# Prints a block of the manual's page.
step() { sed -n "/^<!-- step: $1 -->/,/^\`\`\`\$/p" "$root/docs/book/move-a-stack.md" | sed '1,2d;$d'; }
admin() { on server env WEFT_HTTP_TOKEN_FILE=/etc/weft.d/management.token sh -ec "cd /root; $1"; }
as_shop() { on app-1 runuser -u shop -- "$@"; }

# A new network namespace for each boot, so that no rule survives it.
boot() {
    local host=$1
    ip link delete "$host" 2>/dev/null || true
    ip netns delete "$host" 2>/dev/null || true
    ip netns add "$host"
    ip link add "$host" up master lan type veth peer name eth0 netns "$host"
    ip -n "$host" address add "10.80.0.${number[$host]}/24" dev eth0
    ip -n "$host" link set eth0 up
    ip -n "$host" link set lo up
    ip -n "$host" route add default via 10.80.0.1
    (
        for hierarchy in $(cgroups); do
            mkdir -p "$hierarchy/weft-stack-$host-$BASHPID"
            echo $BASHPID >"$hierarchy/weft-stack-$host-$BASHPID/cgroup.procs"
        done
        exec systemd-nspawn -q --register=no --keep-unit --resolv-conf=off --capability=CAP_NET_ADMIN --network-namespace-path="/run/netns/$host" \
            -M "$host" -D "$work/$host/root" --boot
    ) </dev/null >"$work/$host/boot.log" 2>&1 &
    container[$host]=$!
    until_ok grep -q "Login Prompts" "$work/$host/boot.log"
}

mkdir -p "$work/base" /run/netns
mount -t tmpfs tmpfs /run/netns
tar -xf "$debian" -C "$work/base"
strip -o "$work/weft" "$1"
COMPRESSION=none "$root/deploy/debian/build.sh" "$work/weft" "$work/base/srv" >/dev/null
cp "$here"/{probe.py,web.py,programs.sh} "$work/base/srv"
[ -z "${ENVOY:-}" ] || cp "$ENVOY" "$work/base/usr/bin/envoy"
for host in "${!number[@]}"; do echo "10.80.0.${number[$host]} $host"; done >"$work/base/etc/hosts"
echo '127.0.0.1 localhost' >>"$work/base/etc/hosts"
find "$work/base/etc/systemd/system/multi-user.target.wants" -type l -delete
ip link add lan up type bridge
for host in server db-1 db-2 app-1; do
    mkdir -p "$work/$host"/{upper,scratch,root}
    mount -t overlay overlay -o "lowerdir=$work/base,upperdir=$work/$host/upper,workdir=$work/$host/scratch" "$work/$host/root"
    echo "$host" >"$work/$host/root/etc/hostname"
    md5sum <<<"$host" | cut -c 1-32 >"$work/$host/root/etc/machine-id"
    boot $host
    on $host sh -c 'dpkg -i /srv/weft_*.deb' >/dev/null
    on $host bash /srv/programs.sh
done
# app-1 resolves by systemd-resolved, which asks a dnsmasq on the server.
on server systemd-run --quiet --unit dns dnsmasq -k --no-resolv --host-record=intranet.example,10.80.0.77 --bind-interfaces -a 10.80.0.10
on app-1 sh -c 'echo DNS=10.80.0.10 >>/etc/systemd/resolved.conf; systemctl restart systemd-resolved'

cat >"$work/expected" <<'RESULTS'
postgres: 10.80.0.13|f
replica: 10.80.0.13|t
postgres without a password: psql: error: connection to server at "db-1" (10.80.0.11), port 5432 failed: fe_sendauth: no password supplied
mariadb: shop@10.80.0.13
redis: OK
sentinel: 10.80.0.11 6379
nats: MSG orders 1 2
rabbitmq: accepted
rabbitmq as guest: refused
mail: 250
relay: 550
blog: 10.80.0.13
RESULTS
works() { as_shop python3 /srv/probe.py once | diff "$work/expected" -; }
until_ok works
files() { for host in db-1 db-2 app-1; do on $host sh -c 'find /etc/postgresql /etc/mysql /etc/rabbitmq /etc/nats* /etc/smtpd.conf /etc/hosts -type f -exec cksum {} +'; done; }
files >"$work/files"
say "the stack runs without the mesh"

as_shop python3 /srv/probe.py until /srv/enough >"$work/results" &
load=$!
on server weft init >/dev/null
on server systemctl enable --quiet --now weft
until_ok admin "$(step permissive)"
admin "echo 'Kind = \"service-defaults\" Name = \"blog\" Protocol = \"http\"' | weft config write -" >/dev/null

# service NAME PORT...
service() {
    local ports="{ name = \"p$2\", port = $2, default = true }" port
    for port in "${@:3}"; do ports+=", { name = \"p$port\", port = $port }"; done
    echo "service { name = \"$1\" ports = [$ports] connect { sidecar_service {} } }"
}
# join HOST SERVICES [FLAGS]        reads the definitions of the services
join() {
    on "$1" sh -c 'cat >/etc/weft.d/services.hcl'
    admin "$(step token | sed "s/db-2 --service postgres,redis.*/$1 --service $2/")" | on "$1" sh -c 'cat >/etc/weft.d/join.token'
    on "$1" sh -ec "$(step enable) ${3:-}" | sed 's/^/    /'
}
{ step services; service nats 4222 6222; } | join db-2 postgres,redis,nats "${ENVOY:+--envoy}"
until_ok prints '10.80.0.13 +postgres' admin "$(step plain)"
prints 'postgres .* without TLS' admin "$(step strict | sed s/70s/6s/)" 2>/dev/null
{ service redis 6379 26379; service nats 4222 6222; service shop 8080; service blog 8081; } | join app-1 redis,nats,shop,blog
{ step services; service nats 4222 6222; service mariadb 3306; service rabbitmq 5672; service mail 25; } |
    join db-1 postgres,redis,nats,mariadb,rabbitmq,mail '--owner mail=opensmtpd'
until_ok admin 'weft edges --plain --window 10s'
for pair in 'postgres postgres' 'redis redis' 'nats nats'; do admin "weft intention create $pair" >/dev/null; done
for callee in postgres mariadb redis nats rabbitmq mail blog; do until_ok prints "shop +$callee" admin 'weft edges'; done
admin "$(step forget; step strict; step deny)" >/dev/null
rounds() { [ "$(grep -c ^blog "$work/results")" -ge "$1" ]; }
until_ok rounds $(($(grep -c ^blog "$work/results") + 3))
on app-1 touch /srv/enough
wait $load
if grep -vxFf "$work/expected" "$work/results" | sort | uniq -c | grep . >&2; then exit 1; fi
files | diff "$work/files" -
say "$(grep -c '' "$work/results") logins and requests during the move had their former results; no file has changed"

stranger() { on server timeout 5 psql -w -h db-1 -U shop postgres; }
fails prints 'password' stranger 2>/dev/null
fails on app-1 runuser -u blog -- redis-cli -h db-1 ping 2>/dev/null
fails on app-1 runuser -u nats -- curl -sf app-1:8081
prints '^10.80.0.77' as_shop getent hosts intranet.example 2>/dev/null
by_name() { as_shop env PGPASSWORD=shop psql -wtA -h "$1" -U shop postgres -c 'select inet_client_addr()'; }
for name in postgres.virtual.consul db-1.node.consul; do until_ok prints '^10.80.0.13' by_name $name; done
say "strangers and other services are refused; names of the mesh and other names resolve"

for host in db-1 db-2 app-1; do on $host systemctl restart redis-sentinel nats-server; done
on db-2 systemctl restart postgresql@15-main
until_ok prints '^10.80.0.12\|streaming' on db-1 runuser -u postgres -- psql -tAc 'select client_addr, state from pg_stat_replication'
until_ok works
on db-1 systemctl stop redis-server
until_ok prints 'Connection refused' as_shop redis-cli -h db-1 ping
master() { as_shop redis-cli -h db-2 -p 26379 sentinel get-master-addr-by-name main; }
until_ok prints '^10.80.0.1[23]' master
until_ok prints 'connected_slaves:1' as_shop redis-cli -h "$(master | head -n 1)" info replication
say "the replica and the clusters form again through the mesh, and Sentinel fails over to a real address"

on db-2 python3 -c '
import socket, time
own = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
own.settimeout(3)
for _ in range(600):
    own.sendto(b"ID\1\0\0\1" + bytes(6) + b"\4db-1\4node\6consul\0\0\1\0\1", ("10.80.0.10", 53))
    assert bytes([10, 80, 0, 11]) in own.recv(512)
    time.sleep(0.005)' &
asking=$!
for _ in 1 2; do on db-2 systemctl reload weft-transparent; done
wait $asking
say "a reload of the unit loses no query"

as_shop sh -ec 'until [ -e /srv/restarted ]; do redis-cli -h db-2 ping; sleep 0.02; done' >/dev/null &
calling=$!
on app-1 systemctl restart weft-transparent
[ -n "${ENVOY:-}" ] || on db-2 systemctl restart weft-transparent
sleep 5
on app-1 touch /srv/restarted
wait $calling
say "a restart of the unit fails no call"

on app-1 sed -i '/^service "blog"/s/ }$/ slice = "blog.slice" }/' /etc/weft-transparent.hcl
in_slice() { on app-1 systemd-run --quiet --wait --pipe --slice blog.slice --uid shop redis-cli -h db-1 ping; }
until_ok fails in_slice
for _ in 1 2 3; do
    on app-1 systemctl stop blog.slice
    fails in_slice 2>/dev/null
done
say "a slice that starts again has its own identity at once"

on db-1 nft flush ruleset
until_ok prints 'missing-rules' admin 'weft lint'
fails prints 'password' stranger 2>/dev/null
say "flushed rules come back"

on server systemctl stop weft
until [ -e "$work/booted" ]; do stranger 2>&1 || true; sleep 0.05; done >"$work/attempts" &
attempts=$!
for host in db-1 app-1; do halt $host; boot $host; done
for name in postgres.virtual.consul db-1.node.consul db-1; do until_ok prints '^10.80.0.13' by_name $name; done
touch "$work/booted"
wait $attempts
fails grep password "$work/attempts"
say "after a reboot without the server, calls by name work, and none of $(grep -c ^psql "$work/attempts") attempts of a stranger has reached PostgreSQL"

on server systemctl start weft
until_ok on db-1 systemctl is-active weft
on db-1 weft transparent disable >/dev/null
[ -z "$(on db-1 nft list ruleset)" ]
fails on db-1 pgrep -u weft-proxy
until_ok prints 'password' stranger
say "weft transparent disable leaves no rule and no proxy"
