#!/usr/bin/env bash
# Moves a Compose stack into the mesh by the page "Docker Compose", under load: on app-1 with Docker, on app-2 with Podman.
# Then it disturbs the strict stack in every way, while strangers try to get in and a container tries to get out.
# usage: compose.sh BINARY        needs root. ENVOY=FILE runs the sidecars of app-2 with this Envoy,
#                                 and ONLY_START_TIMES=1 ends the test after its measurements
set -Eeuo pipefail
here=$(cd "$(dirname "$0")" && pwd)
declare -A number=([server]=10 [app-1]=11 [app-2]=12)
declare -A engine=([app-1]=docker [app-2]=podman)
source "$here/compose/engines.sh"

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
# The median of the milliseconds from the start of a container until a command succeeds: start_time HOST SERVICE COMMAND...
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

prepare_engines "$1"
create server
create_with_project app-1 app-2
create_with_project app-2 app-1
in_image server serve outside 7000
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
[ -z "${ONLY_START_TIMES:-}" ] || exit 0

# The saved configuration of worker has db at the address that another container takes now.
docker app-1 stop shop_worker_1 shop_db_1 >/dev/null
for name in filler-1 filler-2; do docker app-1 run -d --name $name --network shop_default shop sleep 1d >/dev/null; done
rm "$work/app-1/root/srv/log/first"
docker app-1 start shop_db_1 shop_worker_1 >/dev/null
until_ok test -s "$work/app-1/root/srv/log/first"
prints '^db ' cat "$work/app-1/root/srv/log/first"
docker app-1 rm -f filler-1 filler-2 >/dev/null
say "the first call of a container reaches a neighbour that has just started at another address"

admin "echo 'Kind = \"mesh\" Outside = \"deny\"' | weft config write -" >/dev/null
for host in app-1 app-2; do
    until_ok fails call $host intruder 10.80.0.10:7000
    docker $host run -d --name neighbour --restart always --stop-signal KILL --network shop_default -v /srv/log:/log shop \
        app intrude api:8000 web:80 >/dev/null
    prints '^outside' docker $host exec neighbour app call 10.80.0.10:7000
done
on server systemd-run --quiet python3 /srv/datagrams.py
in_image server intrude 10.80.0.11:6000 10.80.0.12:6000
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

# A frozen unit restores nothing. The flush also removes Docker's rules, which its restart brings back.
on app-1 systemctl kill --kill-whom=main --signal=STOP weft-transparent
on app-1 nft flush ruleset
docker app-1 restart shop_api_1 >/dev/null
sleep 3
on app-1 systemctl kill --kill-whom=main --signal=CONT weft-transparent
until_ok prints '^api 172' call app-1 worker api:8000
logs intruders | fails grep .
say "closed during a start after nft flush ruleset"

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
for server in api db web outside datagram; do until_ok prints " $server " logs intruders; done
say "weft transparent disable leaves nothing behind, and all intruders get through at once"
