#!/usr/bin/env bash
# Moves a Compose stack into the mesh by the page "Docker Compose", under load: on app-1 with Docker, on app-2 with Podman.
# Then it disturbs the strict stack in every way, while strangers try to get in and a container tries to get out.
# usage: compose.sh BINARY        needs root. ENVOY=FILE runs the sidecars of app-2 with this Envoy
set -Eeuo pipefail
here=$(cd "$(dirname "$0")" && pwd)
system=compose
packages=iptables,busybox-static,docker.io,docker-compose,podman,netavark,aardvark-dns
declare -A number=([server]=10 [app-1]=11 [app-2]=12)
source "$here/machines.sh"

declare -A engine=([app-1]=docker [app-2]=podman) socket=([app-1]=docker.sock [app-2]=podman/podman.sock)
export SYSTEMD_NSPAWN_API_VFS_WRITABLE=network SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1
page() { step "$1" compose; }
docker() { on "$1" env "DOCKER_HOST=unix:///run/${socket[$1]}" docker "${@:2}"; }
compose() { on "$1" env -C /srv/shop "DOCKER_HOST=unix:///run/${socket[$1]}" docker-compose "${@:2}" 2>"$work/compose.log" || ! cat "$work/compose.log"; }
logs() { cat "$work"/*/root/srv/log/"$1" 2>/dev/null || true; }
mark() { for folder in "$work"/*/root/srv/log; do touch "$folder/$1"; done; }
# call HOST SERVICE ADDRESS
call() { docker "$1" exec "shop_$2_1" app call "$3"; }
stranger() { on server curl -sf -m "${2:-5}" "http://$1/cgi-bin/app"; }

works() {
    prints '^api 172.18.0.[2-9]|^api 172.18.0.[0-9]{2}' call app-1 worker api:8000 && prints '^api 172' call app-2 worker api:8000 &&
        prints '^web 10.80.0.11' call app-1 worker 10.80.0.12:8080 && prints '^web 10.80.0.12' call app-2 worker 10.80.0.11:8080
}
holds() {
    until_ok works
    logs intruders | fails grep .
    say "$1"
}
# The milliseconds from the start of a container until a command succeeds: start_time HOST SERVICE COMMAND...
start_time() {
    local began
    for _ in 1 2 3; do
        docker "$1" stop "shop_$2_1" >/dev/null
        rm -f "$work/$1/root/srv/log/first"
        sleep 2
        began=$(date +%s%3N)
        docker "$1" start "shop_$2_1" >/dev/null
        for _ in $(seq 500); do "${@:3}" >/dev/null 2>&1 && break; sleep 0.02; done
        echo $(($(date +%s%3N) - began))
    done | sort -n | sed -n 2p
}
start_times() {
    for host in app-1 app-2; do
        first=$work/$host/root/srv/log/first
        say "$1, ${engine[$host]}: a container answers after $(start_time $host web stranger $host:8080 0.1) ms," \
            "and has the answer to its first call after $(start_time $host worker test -s "$first") ms"
        prints '^db ' cat "$first"
    done
}

prepare "$1"
image=$work/base/srv/image
mkdir -p "$image"/{bin,www/cgi-bin,log} "$work/base/srv/shop"
install -d -m 777 "$work/base/srv/log"
install -m 666 /dev/null "$work/base/srv/log/attempts"
cp "$work/base/bin/busybox" "$image/bin"
chroot "$image" /bin/busybox --install -s /bin
install "$here/compose/app.sh" "$image/bin/app"
ln -s /bin/app "$image/www/cgi-bin"
cp "$here/compose/compose.yaml" "$work/base/srv/shop"
# The machines may have no cgroup controllers, and Podman gets the bridge network that Docker chooses.
cat >"$work/base/etc/containers/containers.conf" <<'SETTINGS'
[containers]
pids_limit = 0
[network]
default_subnet_pools = [{ base = "172.18.0.0/15", size = 16 }]
SETTINGS
: >"$work/base/etc/resolv.conf"
find "$work/base/etc/systemd/system" -type l \( -name 'docker*' -o -name 'podman*' \) -delete

# The engines need a file system that is not an overlay.
mkdir "$work"/{docker,containers}
create server
boot_flags=(--capability=CAP_BPF '--system-call-filter=@keyring bpf')
boot_flags+=("--bind=$work/docker:/var/lib/docker" "--bind=$work/containers:/var/lib/containers")
create app-1
create app-2
on app-1 systemctl enable --quiet --now docker.service
on app-2 systemctl start podman.socket
on app-2 systemctl enable --quiet podman-restart.service
for host in app-1 app-2; do
    on $host sh -ec "tar -C /srv/image -c . | ${engine[$host]} import - docker.io/library/shop" >/dev/null 2>&1
    printf 'PEER=10.80.0.%s\nPROXY_USER=%s\n' $((23 - number[$host])) "$(on $host id -u weft-proxy)" >"$work/$host/root/srv/shop/.env"
    compose $host up -d
done
in_image=(systemd-run --quiet -p RootDirectory=/srv/image -p BindPaths=/srv/log:/log -p MountAPIVFS=yes -E PATH=/bin /bin/app)
on server "${in_image[@]}" serve outside 7000
holds "the stack runs without the mesh"
prints '^outside' call app-1 intruder 10.80.0.10:7000
start_times "without the mesh"
# Calls that the restarts have interrupted end within this time.
sleep 10

rm "$work"/app-?/root/srv/log/calls
until [ -e "$work/server/root/srv/log/joined" ] || [ -e "$work/booted" ]; do
    for host in app-1 app-2; do stranger $host:8080 10 || echo "failed: $host"; done
    sleep 0.05
done >"$work/server/root/srv/log/calls" &
on server sh -ec "$(page server)" >/dev/null
until_ok admin "$(page permissive)"
for host in app-1 app-2; do
    admin "$(page token | sed "s/app-1/$host/; s/ |.*/,intruder/")" >"$work/$host/root/etc/weft.d/join.token"
    flags=
    [ $host = app-1 ] || flags=${ENVOY:+--envoy}
    on $host sh -ec "$(page enable) $flags" | sed 's/^/    /'
done
for callee in api db web; do until_ok prints "worker +$callee" admin "$(page look)"; done
mark joined
wait $!
fails stranger app-1:15180
admin "$(page public | sed 's,0.0.0.0/0,192.0.2.0/24,'; page strict)" >/dev/null
sleep 3
mark moved
if logs calls | grep -vE '^(api|db|web) [0-9.]+$' | sort | uniq -c | grep . >&2; then exit 1; fi
say "none of $(logs calls | wc -l) connections during the move has failed"

fails stranger app-1:8080
admin 'weft intention create --network --port 80 10.80.0.10 web' >/dev/null
until_ok prints '^web 10.80.0.10' stranger app-1:8080
start_times "in the mesh"

admin "echo 'Kind = \"mesh\" Outside = \"deny\"' | weft config write -" >/dev/null
for host in app-1 app-2; do
    until_ok fails call $host intruder 10.80.0.10:7000
    docker $host run -d --name neighbour --restart always --stop-signal KILL --network shop_default -v /srv/log:/log shop \
        app intrude api:8000 web:80 >/dev/null
    prints '^outside' docker $host exec neighbour app call 10.80.0.10:7000
done
on server "${in_image[@]}" intrude 10.80.0.11:6000 10.80.0.12:6000
mark strict
until_ok prints 'intruder +db' admin 'weft edges --refused'
until_ok admin "$(page verify)"
holds "strangers, neighbours and a denied service are refused, and weft verify agrees"

for action in restart 'up -d --force-recreate' 'up -d --scale api=3'; do
    read -ra words <<<"$action"
    for host in app-1 app-2; do compose $host "${words[@]}"; done
    holds "closed during $action"
done
has_healthy() {
    local token
    token=$(<"$work/server/root/etc/weft.d/management.token")
    [ "$(on server curl -sf -H "X-Consul-Token: $token" 'localhost:8500/v1/health/connect/api?passing' | grep -o '"Checks"' | wc -l)" = "$1" ]
}
until_ok has_healthy 6
mark sick
until_ok has_healthy 0
rm "$work"/*/root/srv/log/sick
for host in app-1 app-2; do compose $host up -d --scale api=1; done
until_ok has_healthy 2
until_ok fails prints shop_api_3 on app-1 sh -c 'ls /var/lib/weft-proxy-containers; pgrep -a weft'
say "instances follow the containers and their health checks"

for service in api db; do admin "echo 'Kind = \"service-defaults\" Name = \"$service\" Protocol = \"http\"' | weft config write -" >/dev/null; done
admin "echo 'Kind = \"service-router\" Name = \"db\" Routes = [{ Destination { Service = \"api\" } }]' | weft config write -" >/dev/null
for host in app-1 app-2; do
    until_ok prints '^api 172' call $host worker db:5000
    for _ in 1 2 3 4; do prints '^api 172' call $host worker api.virtual.consul; done
done
admin 'weft config delete --kind service-router --name db' >/dev/null
say "routes apply to the names of Compose, and lead only to containers that the caller can reach"

for host in app-1 app-2; do
    docker $host run -d --name other --stop-signal KILL -p 9200:80 shop app serve other 80 >/dev/null
    until_ok stranger $host:9200
    on $host sh -c 'echo "other_ports = \"closed\"" >>/etc/weft-transparent.hcl'
    until_ok fails stranger $host:9200
    prints '^other' docker $host exec other app call localhost
done
holds "other_ports closes the published port of a container outside the mesh"

on app-1 systemctl restart docker
on app-2 systemctl stop podman.socket podman.service
on app-2 podman restart shop_db_1 shop_intruder_1 >/dev/null
until_ok prints 'engine podman' on app-2 weft transparent status
on app-2 systemctl start podman.socket
holds "closed during a restart of the engine"

for unit in weft weft-transparent; do
    for host in app-1 app-2; do
        on $host systemctl stop $unit
        compose $host restart
        sleep 2
        on $host systemctl start $unit
    done
    holds "closed during a restart of the containers without $unit.service"
done

on server systemctl stop weft
for host in app-1 app-2; do halt $host; boot $host; done
for host in app-1 app-2; do until_ok docker $host exec shop_db_1 true; done
until_ok stranger app-1:8080
on server systemctl start weft
for host in app-1 app-2; do until_ok on $host weft transparent status; done
until_ok admin "$(page verify)"
holds "closed during a reboot without the server; none of $(logs attempts | wc -w) attempts has got through"

on app-1 sh -ec "$(page disable)" >/dev/null
fails prints weft on app-1 nft list tables 2>/dev/null
fails on app-1 pgrep -f proxy-id
until_ok has_healthy 1
for server in api db web outside; do until_ok prints " $server " logs intruders; done
say "weft transparent disable leaves nothing behind, and all intruders get through at once"
