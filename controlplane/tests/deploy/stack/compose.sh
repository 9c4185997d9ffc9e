#!/usr/bin/env bash
# Moves a Compose stack into the mesh with --compose, under load: on app-1 with Docker, on app-2 with Podman.
# Then it disturbs the strict stack in every way, while strangers try to get in and a container tries to get out.
# usage: compose.sh BINARY        needs root. ENVOY=FILE runs the sidecars of app-2 with this Envoy,
#                                 QUICK=1 leaves out app-2 and all disturbances except a restart,
#                                 UPGRADE_FROM=FILE begins with this released binary and upgrades it instead,
#                                 and ONLY_START_TIMES=1 ends the test after its measurements
set -Eeuo pipefail
here=$(cd "$(dirname "$0")" && pwd)
declare -A number=([server]=10 [app-1]=11 [app-2]=12)
# Each machine's worker calls the published port of its peer.
if [ -n "${QUICK:-}" ]; then
    hosts=(app-1)
    declare -A engine=([app-1]=docker) peer=([app-1]=app-1)
else
    hosts=(app-1 app-2)
    declare -A engine=([app-1]=docker [app-2]=podman) peer=([app-1]=app-2 [app-2]=app-1)
fi
source "$here/compose/engines.sh"

log() { cat "$work/$1/root/srv/log/$2"; }
has_lines() { [ "$(log "$1" "$2" | grep -c -- "$3")" -ge "$4" ]; }
# Waits for three more matching lines in a log: keeps_logging HOST LOG PATTERN
keeps_logging() {
    until_ok has_lines "$@" 1
    until_ok has_lines "$@" $(($(log "$1" "$2" | grep -c -- "$3") + 3))
}

stranger() { on server curl -sSf -m "${2:-5}" "http://$1/cgi-bin/app"; }
# What `stranger` prints if a sidecar requires TLS. curl takes the built-in proxy's alert for HTTP/0.9, and Envoy sends none.
closed='Received HTTP/0.9|Empty reply|reset by peer'
# A neighbour is a container on the project's network that does not belong to the project.
start_neighbour() {
    docker "$1" run -d --name neighbour --restart always --stop-signal KILL --network shop_default -v /srv/log:/log shop \
        app intrude api:8000 web:80 >/dev/null
}
neighbour() { docker "$1" exec neighbour app call "$2"; }
# pid_of HOST CONTAINER
pid_of() { docker "$1" inspect --format '{{.State.Pid}}' "$2"; }
# Runs a program of the host in the network namespace of a container: in_network HOST CONTAINER COMMAND...
in_network() { on "$1" nsenter --target "$(pid_of "$1" "$2")" --net "${@:3}"; }
# Starts such a program as a unit of systemd: start_in_network HOST CONTAINER UNIT COMMAND...
start_in_network() { on "$1" systemd-run --quiet --unit="$3" nsenter --target "$(pid_of "$1" "$2")" --net "${@:4}"; }

works() {
    local host caller
    for host in "${hosts[@]}"; do
        caller=10.80.0.${number[$host]}
        # Docker translates the address of a container that calls its own machine.
        [ "${peer[$host]}" != "$host" ] || caller=172.18.0.
        prints '^api 172.18.0.([2-9]|[0-9]{2})' call "$host" worker api:8000 || return
        prints '^db 172' call "$host" worker db:5000 || return
        prints "^web $caller" call "$host" worker "10.80.0.${number[${peer[$host]}]}:8080" || return
    done
}
# Waits until the servers have recorded each kind of intruder of one machine: intruders_get_through HOST
intruders_get_through() {
    local call
    for call in {api,db,web}' 172' 'db 10.80.0.10'; do until_ok prints " $call" log "$1" intruders; done
    for call in outside datagram; do until_ok prints " $call 10.80.0.${number[$1]}" log server intruders; done
}
refuses_intruders() {
    local host
    for host in "${hosts[@]}"; do
        until_ok fails_with "$closed" stranger "$host:6000"
        until_ok is_denied neighbour "$host" api:8000
        until_ok is_denied call "$host" intruder db:5000
    done
}
# Checks that the allowed calls work, that all intruders are still trying, and that none has got through: holds TEXT
holds() {
    local host
    until_ok works
    keeps_logging server attempts :6000
    for host in "${hosts[@]}"; do
        keeps_logging "$host" attempts db:5000
        keeps_logging "$host" attempts api:8000
    done
    prints_no . logs intruders
    say "$1"
}
has_healthy() {
    local token
    token=$(<"$work/server/root/etc/weft.d/management.token")
    [ "$(on server curl -sf -H "X-Consul-Token: $token" 'localhost:8500/v1/health/connect/api?passing' | grep -o '"Checks"' | wc -l)" = "$1" ]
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
    for host in "${hosts[@]}"; do
        first=$work/$host/root/srv/log/first
        say "$1, ${engine[$host]}: a container answers after $(start_time "$host" web stranger "$host:8080" 0.1) ms," \
            "and has the answer to its first call after $(start_time "$host" worker test -s "$first") ms"
        prints '^db ' cat "$first"
    done
}

start_stack() {
    create server
    for host in "${hosts[@]}"; do create_with_project "$host" "${peer[$host]}"; done
    in_image server serve outside 7000
    on server systemd-run --quiet python3 /srv/datagrams.py /srv/log/intruders
    until_ok works

    local published=()
    for host in "${hosts[@]}"; do
        published+=("10.80.0.${number[$host]}:6000")
        start_neighbour "$host"
    done
    in_image server intrude "${published[@]}"
    mark intrude
    for host in "${hosts[@]}"; do
        intruders_get_through "$host"
        prints '^db ' stranger "$host:6000"
        prints '^api ' neighbour "$host" api:8000
        prints '^db ' call "$host" intruder db:5000
        docker "$host" rm -f neighbour >/dev/null
    done
    rm "$work"/*/root/srv/log/intrude
    say "the stack runs without the mesh, and all intruders get through"
}

measure_without_the_mesh() {
    start_times "without the mesh"
    # Calls that the restarts have interrupted end within this time.
    sleep 10
}

move_into_the_mesh() {
    rm "$work"/app-?/root/srv/log/calls
    until [ -e "$work/server/root/srv/log/joined" ] || [ -e "$work/booted" ]; do
        for host in "${hosts[@]}"; do stranger "$host:8080" 10 || echo "failed: $host"; done
        sleep 0.05
    done >"$work/server/root/srv/log/calls" &
    local load=$!

    on server sh -ec "$(page server)" >/dev/null
    open_the_mesh
    for host in "${hosts[@]}"; do
        admin "weft machine token --for $host --service web,api,db,worker,intruder" >"$work/$host/root/etc/weft.d/join.token"
        flags=
        [ "$host" = app-1 ] || flags=${ENVOY:+--envoy}
        on "$host" sh -ec "systemctl enable --now weft; weft transparent enable --compose shop $flags" | sed 's/^/    /'
    done
    for callee in api db web; do until_ok prints "worker +$callee" admin 'weft edges'; done
    mark joined
    wait $load

    # The published port leads to this port of the sidecar, which the machine itself does not offer.
    prints '^web 10.80.0.10' stranger app-1:8080
    prints ':15180 ' docker app-1 exec shop_web_1 netstat -ltn
    fails_with "Couldn't connect" stranger app-1:15180

    admin 'weft intention create --network --port 80 192.0.2.0/24 web' >/dev/null
    close_the_mesh
    for host in "${hosts[@]}"; do
        until_ok fails_with "$closed" stranger "$host:8080"
        keeps_logging "$host" calls ^web
    done
    mark moved
    prints_only '(api|db|web) [0-9.]+' logs calls
    say "none of $(logs calls | wc -l) connections during the move has failed"

    admin 'weft intention create --network --port 80 10.80.0.10 web' >/dev/null
    until_ok prints '^web 10.80.0.10' stranger app-1:8080
}

measure_in_the_mesh() {
    start_times "in the mesh"
    [ -z "${ONLY_START_TIMES:-}" ] || exit 0
}

# The saved configuration of worker has db at the address that another container takes now.
change_an_address() {
    docker app-1 stop shop_worker_1 shop_db_1 >/dev/null
    for name in filler-1 filler-2; do docker app-1 run -d --name $name --network shop_default shop sleep 1d >/dev/null; done
    rm "$work/app-1/root/srv/log/first"
    docker app-1 start shop_db_1 shop_worker_1 >/dev/null
    until_ok test -s "$work/app-1/root/srv/log/first"
    prints '^db ' log app-1 first
    docker app-1 rm -f filler-1 filler-2 >/dev/null
    say "the first call of a container reaches a neighbour that has just started at another address"
}

start_intruders() {
    for host in "${hosts[@]}"; do prints '^outside' call "$host" intruder 10.80.0.10:7000; done
    admin "echo 'Kind = \"mesh\" Outside = \"deny\"' | weft config write -" >/dev/null
    for host in "${hosts[@]}"; do
        until_ok is_denied call "$host" intruder 10.80.0.10:7000
        # The machine's rules deny datagrams, and may change after the sidecar's configuration.
        until_ok fails_with 'not permitted' docker "$host" exec shop_intruder_1 timeout 1 tftp -g -r probe -l - 10.80.0.10 7000
        start_neighbour "$host"
        prints '^outside' neighbour "$host" 10.80.0.10:7000
    done

    truncate --size 0 "$work"/*/root/srv/log/{attempts,intruders}
    mark intrude
    refuses_intruders
    until_ok prints 'intruder +db' admin 'weft edges --refused'
    until_ok admin 'weft verify'
    holds "strangers, neighbours and a denied service are refused, and weft verify agrees"
}

# Podman gives a container another address at each start. With Docker, a filler takes the previous one.
call_new_addresses() {
    local host round
    for host in "${hosts[@]}"; do
        for round in 1 2 3; do
            docker "$host" stop shop_api_1 >/dev/null
            docker "$host" run -d --name "filler-$round" --network shop_default shop sleep 1d >/dev/null
            docker "$host" start shop_api_1 >/dev/null
            prints '^api 172' call "$host" worker api:8000
        done
        docker "$host" rm -f filler-{1,2,3} >/dev/null
    done
    holds "a call to a container that has just started at a new address waits for it"
}

open_ports_on_demand() {
    local host port
    for host in "${hosts[@]}"; do
        for port in 21100 21101 40000; do
            prints '^db .*172.18.0.([2-9]|[0-9]{2})' docker "$host" exec shop_worker_1 app passive db 5000 $port
        done

        for caller in shop_intruder_1 neighbour; do
            docker "$host" exec shop_worker_1 app call db:5000 40001 >/dev/null
            is_denied docker "$host" exec $caller app call db:40001
            # This closes the port, unless Envoy's empty connection for the refused caller has done so.
            call "$host" worker db:40001 >/dev/null 2>&1 || true
        done
    done
    prints_no tcp-211 admin "curl -sf -H \"X-Consul-Token: \$(cat /etc/weft.d/management.token)\" localhost:8500/v1/catalog/service/db"
    holds "a port that opens on demand works immediately, and only for the allowed callers"
}

# A frozen agent delays the registration, which is due three seconds after the port has opened.
keep_a_new_port_open() {
    local host load
    for host in "${hosts[@]}"; do
        on "$host" systemctl kill --kill-whom=main --signal=STOP weft
        docker "$host" exec -d shop_db_1 sh -c 'echo $$ >/log/pid; exec app serve db 40002'
        until_ok prints '^db ' call "$host" worker db:40002
        docker "$host" exec shop_worker_1 app repeat db:40002 &
        load=$!

        sleep 5
        on "$host" systemctl kill --kill-whom=main --signal=CONT weft
        until_ok prints 'dport 40002 .* dnat to :15102' in_network "$host" shop_db_1 nft list ruleset
        keeps_logging "$host" repeated ^db

        touch "$work/$host/root/srv/log/enough"
        wait $load
        docker "$host" exec shop_db_1 kill "$(log "$host" pid)"
    done
    prints_only 'db [0-9.]+' logs repeated
    say "none of $(logs repeated | wc -l) connections to a new port has failed during its registration"
}

# Another program in the container has taken the port that the proxy needs for a new port's listener.
occupy_a_listener() {
    start_in_network app-1 shop_db_1 occupant python3 -m http.server --bind 127.0.0.1 15103
    until_ok in_network app-1 shop_db_1 curl -sS -m 5 http://127.0.0.1:15103
    docker app-1 exec -d shop_db_1 sh -c 'echo $$ >/log/pid; exec app serve db 40003'

    until_ok fails_with 'shop_db_1: its proxy does not listen on port 15103' on app-1 weft transparent status
    prints '^db ' call app-1 worker db:40003

    on app-1 systemctl stop occupant
    until_ok prints 'dport 40003 .* dnat to :15103' in_network app-1 shop_db_1 nft list ruleset
    until_ok on app-1 weft transparent status
    prints '^db ' call app-1 worker db:40003

    docker app-1 exec shop_db_1 kill "$(log app-1 pid)"
    say "a new port works while its listener is occupied, and the status reports that until the proxy has opened it"
}

as_process() { on "$1" setpriv --reuid nobody --clear-groups curl -sSf -m 5 "http://$2/cgi-bin/app"; }
# Calls the agent with the token of the service proxy: as_program HOST PATH [BODY]
as_program() {
    local token
    token=$(cat "$(find "$work/$1/root/var/lib" -name proxy.service-token | head -n 1)")
    on "$1" curl -sSf -X PUT -H "X-Consul-Token: $token" -d "${3:-}" "localhost:8500/v1/agent/service/$2"
}
registers_itself() { as_program "$1" register "{\"ID\": \"$2\", \"Name\": \"proxy\", \"Port\": 7100}"; }

restart_the_process() {
    local host
    for host in "${hosts[@]}"; do
        as_program "$host" deregister/proxy-1
        until_ok fails_with 'proxy has registered no instance' on "$host" weft transparent status
        fails_with "Couldn't connect" stranger "$host:7100"
        prints '^db ' as_process "$host" 127.0.0.1:6000

        registers_itself "$host" proxy-2
        until_ok prints '^proxy ' call "$host" worker "10.80.0.${number[$host]}:7100"
        fails_with "$closed" stranger "$host:7100"
        until_ok on "$host" weft transparent status
    done
    until_ok admin 'weft verify --handshakes proxy'
    # The calls that have failed during the restart count for a minute.
    patience=150 until_ok admin 'weft status'
    holds "a program that registers itself stays protected through a restart"
}

# The unit learns of the new sidecars before it learns of the move: enable_beside_a_slow_unit HOST FLAG...
enable_beside_a_slow_unit() {
    local enabling
    on "$1" systemctl kill --kill-whom=main --signal=STOP weft-transparent
    on "$1" weft transparent enable "${@:2}" >/dev/null &
    enabling=$!

    sleep 0.8
    on "$1" systemctl kill --kill-whom=main --signal=CONT weft-transparent
    wait $enabling
}

add_a_process() {
    local host
    admin 'weft intention create worker proxy; weft intention create proxy db' >/dev/null
    for host in "${hosts[@]}"; do
        admin "weft machine grant $host --service proxy" >/dev/null
        on "$host" systemd-run --quiet --unit=proxy -p User=nobody -p RootDirectory=/srv/image -p BindPaths=/srv/log:/log \
            -E PATH=/bin /bin/app serve proxy 7100
        if [ -n "${UPGRADE_FROM:-}" ]; then
            service proxy 7100 | on "$host" sh -c 'cat >/etc/weft.d/proxy.hcl'
            until_ok on "$host" weft transparent enable --owner proxy=nobody
        else
            until_ok registers_itself "$host" proxy-1
            enable_beside_a_slow_unit "$host" --owner proxy=nobody
        fi
        until_ok prints '^proxy ' call "$host" worker "10.80.0.${number[$host]}:7100"
    done
}

call_between_host_and_containers() {
    local host
    for host in "${hosts[@]}"; do
        until_ok prints '^proxy 172.18' call "$host" worker 172.18.0.1:7100
        is_denied call "$host" intruder 172.18.0.1:7100
        is_denied neighbour "$host" 172.18.0.1:7100

        for address in 127.0.0.1 localhost; do until_ok prints '^db ' as_process "$host" $address:6000; done
        fails_with "$closed" as_process "$host" 127.0.0.1:8080
        fails_with "$closed" on "$host" curl -sSf -m 5 127.0.0.1:6000/cgi-bin/app
    done
    prints '^proxy 172.18' call app-1 worker 172.17.0.1:7100
    holds "services call each other at the bridge's address and at published ports on loopback"
}

# The servers go first, and then each machine. Only allowed calls are counted.
upgrade_under_calls() {
    local host
    strip -o "$work/weft" "$binary"
    mkdir "$work/upgrade"
    COMPRESSION=none "$here/../../../../deploy/debian/build.sh" "$work/weft" "$work/upgrade" >/dev/null

    rm "$work"/app-?/root/srv/log/{calls,moved}
    for host in "${hosts[@]}"; do
        docker "$host" exec -d shop_worker_1 app work "10.80.0.${number[${peer[$host]}]}"
        until [ -e "$work/server/root/srv/log/upgraded" ] || [ -e "$work/booted" ]; do
            as_process "$host" "10.80.0.${number[${peer[$host]}]}:6000" || echo "failed: the process on $host"
            sleep 0.1
        done >>"$work/$host/root/srv/log/calls" 2>&1 &
    done

    for host in server "${hosts[@]}"; do
        cp "$work"/upgrade/weft_*.deb "$work/$host/root/srv/upgrade.deb"
        on "$host" dpkg -i /srv/upgrade.deb >/dev/null
        until_ok prints "^$host .* $("$binary" version | grep -m 1 -oE '[0-9]+\.[0-9]+\.[0-9]+')" admin 'weft members'
    done
    for host in "${hosts[@]}"; do
        until_ok prints ':15999 ' docker app-1 exec shop_db_1 netstat -ltn
        until_ok on "$host" weft transparent status
        keeps_logging "$host" calls ^web
    done

    mark upgraded
    mark moved
    prints_only '(api|db|web) [0-9.]+' logs calls
    until_ok admin 'weft verify'
    holds "none of $(logs calls | wc -l) connections during the upgrade has failed"
}

# holds_during ARGUMENT...        of docker-compose
holds_during() {
    for host in "${hosts[@]}"; do compose "$host" "$@"; done
    holds "closed during $*"
    refuses_intruders
}

restart_containers() { holds_during restart; }

replace_and_scale_containers() {
    holds_during up -d --force-recreate
    holds_during up -d --scale api=3
    until_ok has_healthy 6
    mark sick
    until_ok has_healthy 0
    rm "$work"/*/root/srv/log/sick

    local sidecars='ls /var/lib/weft-proxy-containers; ps -e -ww -o args'
    prints shop_api_3 on app-1 sh -ec "$sidecars"
    for host in "${hosts[@]}"; do compose "$host" up -d --scale api=1; done
    until_ok has_healthy 2
    until_ok prints_no shop_api_3 on app-1 sh -ec "$sidecars"
    say "instances follow the containers and their health checks"
}

route_calls() {
    for service in api db; do admin "echo 'Kind = \"service-defaults\" Name = \"$service\" Protocol = \"http\"' | weft config write -" >/dev/null; done
    admin "echo 'Kind = \"service-router\" Name = \"db\" Routes = [{ Destination { Service = \"api\" } }]' | weft config write -" >/dev/null
    for host in "${hosts[@]}"; do
        until_ok prints '^api 172' call "$host" worker db:5000
        for _ in 1 2 3 4; do prints '^api 172' call "$host" worker api.virtual.consul; done
    done
    admin 'weft config delete --kind service-router --name db' >/dev/null
    say "routes apply to the names of Compose, and lead only to containers that the caller can reach"
}

close_other_ports() {
    for host in "${hosts[@]}"; do
        docker "$host" run -d --name other --stop-signal KILL -p 9200:80 shop app serve other 80 >/dev/null
        until_ok stranger "$host:9200"
        on "$host" sh -c 'echo "other_ports = \"closed\"" >>/etc/weft-transparent.hcl'
        until_ok fails_with "Couldn't connect" stranger "$host:9200"
        prints '^other' docker "$host" exec other app call localhost
    done
    holds "other_ports closes the published port of a container outside the mesh"
}

# Waits until both statuses and weft verify name an accident: is_reported HOST PATTERN
is_reported() {
    until_ok fails_with "$2" on "$1" weft transparent status
    until_ok fails_with "$2" admin 'weft status'
    fails_with "$2" admin 'weft verify'
}

# Sends a datagram from a container, and checks that it was received: arrives ADDRESS CONTAINER
arrives() {
    docker app-1 exec "$2" timeout 1 tftp -g -r probe -l - "$1" 7000 >/dev/null 2>&1 || true
    prints "datagram $(docker app-1 exec "$2" hostname -i)$" log app-1 senders
}

listen_on_udp() {
    local address
    address=$(docker app-1 inspect --format '{{.NetworkSettings.Networks.shop_default.IPAddress}}' shop_db_1)
    start_in_network app-1 shop_db_1 udp python3 /srv/datagrams.py /srv/log/senders

    until_ok prints 'UDP 7000 of shop_db_1 .by address, neither encrypted' admin 'weft verify'
    until_ok arrives "$address" shop_worker_1
    for sender in shop_intruder_1 neighbour; do fails_with 'expected /datagram' arrives "$address" $sender; done

    admin "echo 'Kind = \"cluster-defaults\" Name = \"global\" Settings { udp_intentions = false }' | weft config write -" >/dev/null
    until_ok arrives "$address" neighbour
    until_ok prints 'db.* listens on UDP 7000' admin 'weft status'
    fails_with 'listens on UDP 7000' admin 'weft verify db'
    prints 'except for UDP 7000' on app-1 weft transparent status

    on app-1 sh -c 'echo "open_udp_ports = [7000]" >>/etc/weft-transparent.hcl'
    until_ok admin 'weft verify db'
    admin 'weft config delete --kind cluster-defaults --name global' >/dev/null
    on app-1 systemctl stop udp
    say "a UDP port admits only the senders of its intentions, or is reported until it is open on purpose"
}

# The intruders pause, because the renamed project is open.
rename_the_project() {
    rm "$work"/*/root/srv/log/intrude
    compose app-1 stop
    compose app-1 -p shop2 up -d api
    is_reported app-1 'project shop is stopped, and shop2 runs outside the mesh'

    compose app-1 -p shop2 down
    compose app-1 start
    until_ok on app-1 weft transparent status
    mark intrude
    holds "a project that starts under another name is reported"
}

add_a_second_project() {
    compose app-1 -p blog up -d api
    fails_with 'blog and shop would share the identity api' on app-1 weft transparent enable --compose blog

    admin 'weft machine grant app-1 --service blog/api' >/dev/null
    prints 'blog/api .* in the mesh' on app-1 weft transparent enable --compose blog=blog/
    compose app-1 -p blog down
    on app-1 sed -i '/^compose "blog"/d' /etc/weft-transparent.hcl
    until_ok on app-1 weft transparent status
    holds "a second project with the same names needs a namespace"
}

# The containers have the labels of the project, as after a change of its Compose file.
use_unsupported_networks() {
    local labels=(--label=com.docker.compose.{project=shop,service=api,container-number=9})
    docker app-1 network create --driver macvlan --subnet 10.90.0.0/24 -o parent=eth0 direct >/dev/null
    for network in host direct; do
        docker app-1 run -d --name shop_api_9 "${labels[@]}" --stop-signal KILL --network $network shop app serve api 8000 >/dev/null
        is_reported app-1 "shop_api_9: (it uses the host's network|only bridge networks)"
        docker app-1 rm -f shop_api_9 >/dev/null
        until_ok on app-1 weft transparent status
    done
    holds "a container on the host's network or on a macvlan network is reported"
}

# As in the images of VPN clients, the container's own firewall drops the sidecar's connections to it.
move_a_container_with_a_firewall() {
    docker app-1 run -d --name vpn --stop-signal KILL -p 9300:80 shop app serve vpn 80 >/dev/null
    in_network app-1 vpn sh -ec 'iptables -A OUTPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT
        iptables -A OUTPUT -d 127.0.0.1 -j ACCEPT; iptables -A OUTPUT -d 172.17.0.0/16 -j ACCEPT; iptables -P OUTPUT DROP'
    until_ok prints '^vpn' stranger app-1:9300

    admin 'weft machine grant app-1 --service vpn; weft intention create --network 10.80.0.10 vpn' >/dev/null
    fails_with 'vpn at .*, and now' on app-1 weft transparent enable --container vpn
    until_ok prints '^vpn' stranger app-1:9300
    docker app-1 rm -f vpn >/dev/null
    holds "a move that breaks a container is undone"
}

replace_a_pod() {
    local deploy='podman pod create --name blog -p 8090:80 && podman run -d --pod blog --stop-signal KILL shop app serve blog 80'
    on app-2 sh -ec "$deploy" >/dev/null
    until_ok stranger app-2:8090
    admin 'weft machine grant app-2 --service blog' >/dev/null
    on app-2 weft transparent enable --pod blog >/dev/null
    until_ok fails_with "$closed" stranger app-2:8090

    on app-2 podman pod rm --force --time 0 blog >/dev/null
    is_reported app-2 'there is no pod blog'
    on app-2 sh -ec "$deploy" >/dev/null
    fails_with . stranger app-2:8090
    until_ok on app-2 weft transparent status
    until_ok fails_with "$closed" stranger app-2:8090

    on app-2 podman pod rm --force --time 0 blog >/dev/null
    on app-2 sed -i '/^pod /d' /etc/weft-transparent.hcl
    holds "a pod stays closed when it is deployed again"
}

# A frozen unit restores nothing. The flush also removes Docker's rules, which its restart brings back.
flush_the_rules() {
    on app-1 systemctl kill --kill-whom=main --signal=STOP weft-transparent
    on app-1 nft flush ruleset
    docker app-1 restart shop_api_1 >/dev/null
    sleep 3
    keeps_logging app-1 attempts api:8000
    on app-1 systemctl kill --kill-whom=main --signal=CONT weft-transparent
    until_ok prints '^api 172' call app-1 worker api:8000
    prints_no . logs intruders
    say "closed during a start after nft flush ruleset"
}

restart_engines() {
    on app-1 systemctl restart docker
    on app-2 systemctl stop podman.socket podman.service
    on app-2 podman restart shop_db_1 shop_intruder_1 >/dev/null
    until_ok prints 'engine podman' on app-2 weft transparent status
    on app-2 systemctl start podman.socket
    holds "closed during a restart of the engine"
}

restart_containers_without_weft() {
    for unit in weft weft-transparent; do
        for host in "${hosts[@]}"; do
            on "$host" systemctl stop $unit
            compose "$host" restart
            sleep 2
            on "$host" systemctl start $unit
        done
        holds "closed during a restart of the containers without $unit.service"
    done
}

reboot_without_the_server() {
    on server systemctl stop weft
    for host in "${hosts[@]}"; do halt "$host"; boot "$host"; done
    for host in "${hosts[@]}"; do until_ok docker "$host" exec shop_db_1 true; done
    until_ok stranger app-1:8080
    on server systemctl start weft
    for host in "${hosts[@]}"; do until_ok on "$host" weft transparent status; done
    until_ok admin 'weft verify'
    holds "closed during a reboot without the server; none of $(logs attempts | wc -w) attempts has got through"
}

reboot_without_the_unit() {
    rm "$work"/*/root/srv/log/intrude
    on app-1 systemctl disable --quiet weft-transparent
    halt app-1
    boot app-1
    until_ok prints '^db ' stranger app-1:6000
    is_reported app-1 'app-1|has no rules'

    on app-1 systemctl enable --quiet --now weft-transparent
    until_ok on app-1 weft transparent status
    refuses_intruders
    mark intrude
    holds "a reboot without the unit is reported"
}

leave_the_mesh() {
    until_ok has_healthy ${#hosts[@]}
    prints weft on app-1 nft list tables
    prints proxy-id on app-1 ps -e -ww -o args

    on app-1 sh -ec "$(page disable)" >/dev/null
    prints_no weft on app-1 nft list tables
    prints_no proxy-id on app-1 ps -e -ww -o args
    until_ok has_healthy $((${#hosts[@]} - 1))
    intruders_get_through app-1
    say "weft transparent disable leaves nothing behind, and all intruders get through at once"
}

# Each step begins with the machines that the one before has left.
steps=(
    start_stack
    measure_without_the_mesh
    move_into_the_mesh
    measure_in_the_mesh
    change_an_address
    start_intruders
    restart_containers
    replace_and_scale_containers
    call_new_addresses
    open_ports_on_demand
    keep_a_new_port_open
    occupy_a_listener
    listen_on_udp
    rename_the_project
    add_a_second_project
    use_unsupported_networks
    move_a_container_with_a_firewall
    replace_a_pod
    route_calls
    close_other_ports
    flush_the_rules
    restart_engines
    restart_containers_without_weft
    reboot_without_the_server
    reboot_without_the_unit
    add_a_process
    call_between_host_and_containers
    restart_the_process
    leave_the_mesh
)
[ -z "${QUICK:-}" ] || steps=(start_stack move_into_the_mesh start_intruders restart_containers open_ports_on_demand keep_a_new_port_open leave_the_mesh)
[ -z "${UPGRADE_FROM:-}" ] || steps=(start_stack move_into_the_mesh start_intruders add_a_process upgrade_under_calls restart_containers)

binary=$1
prepare_engines "${UPGRADE_FROM:-$binary}"
for step in "${steps[@]}"; do "$step"; done
