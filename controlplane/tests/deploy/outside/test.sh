#!/usr/bin/env bash
# Runs the steps of docs/book/outside.md under load, with real clients and servers, in network namespaces. Needs root.
# usage: test.sh WEFT
set -Eeuo pipefail
[ $$ = 1 ] || exec unshare --net --mount --pid --fork --kill-child --mount-proc "$0" "$@"
# shellcheck source=../checks.sh
source "$(dirname "$0")/../checks.sh"
page=$(dirname "$0")/../../../../docs/book/outside.md
work=$(mktemp -d)
# The signal reaches only the processes of this PID namespace.
trap 'exec 2>/dev/null; kill -KILL -1; wait; rm -rf "$work"' EXIT
chmod a+rx "$work"
cp "$1" "$work/weft"
cp "$page" "$work"
cd "$work"
PATH=$work:$PATH:/usr/sbin:$(dirname /usr/lib/postgresql/*/bin/initdb | tail -n 1)

step() { grep -E "^ +weft $1" outside.md | sed -E 's/--trial [0-9]+m/--trial 66s/' | bash -e; }
outside() { ip netns exec outside "$@"; }
web() { setpriv --clear-groups --reuid nobody --regid nogroup env HOME="$work/home" "$@"; }

mount -t tmpfs tmpfs /run
mkdir -p /run/netns
ip netns add outside
ip link add lan up type veth peer name lan netns outside
ip address add 10.81.0.1/24 dev lan
ip link set lo up
outside ip link set lan up
outside ip link set lo up
for host in 2 3 4 5 {100..149}; do outside ip address add "10.81.0.$host/24" dev lan; done
for host in {100..149}; do echo "10.81.0.$host many.test"; done >hosts
printf '10.81.0.%s.test\n' '2 www' '3 db' '4 git' '5 forbidden' >>hosts
echo 'nameserver 10.81.0.2' >resolv.conf
mount --bind resolv.conf /etc/resolv.conf
outside dnsmasq --no-resolv --no-hosts --addn-hosts="$work/hosts" --local=/test/ --local-ttl=1 --bind-interfaces -a 10.81.0.2 --pid-file=

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=www.test -keyout key.pem -out cert.pem 2>/dev/null
cat >nginx.conf <<CONF
pid $work/nginx.pid;
events {}
http {
  log_format called '\$server_addr';
  access_log $work/called called;
  server {
    listen 443 ssl;
    ssl_certificate $work/cert.pem;
    ssl_certificate_key $work/key.pem;
    default_type text/plain;
    return 200 'served by \$server_addr';
  }
}
CONF
outside nginx -e "$work/nginx.log" -c "$work/nginx.conf"
install -d -o postgres data
runuser -u postgres -- initdb -A trust data >/dev/null
echo 'host all all 10.81.0.1/32 trust' >>data/pg_hba.conf
outside runuser -u postgres -- pg_ctl -s -D data -l data/log -o "-h 0.0.0.0 -k $work/data" start
dropbearkey -t ed25519 -f host_key >/dev/null 2>&1
outside dropbear -s -r "$work/host_key"
outside nft 'add table ip seen; add counter ip seen quic; add chain ip seen input { type filter hook input priority 0; }
    add rule ip seen input ip daddr 10.81.0.5 udp dport 443 counter name quic'

install -d -o nobody home
https() { web curl -sSkf -m 10 "$@"; }
query() { web psql -wtA -h "$1" -U postgres -c 'select 1'; }
login() { web ssh -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null "$1"; }
# The user has no key, so this answer shows that the server was reached.
reaches_ssh() { fails_with 'Permission denied \(publickey' login "$1"; }
browse() {
    web timeout 30 chromium --headless --no-sandbox --disable-gpu --ignore-certificate-errors --disable-background-networking \
        "${@:2}" --dump-dom "https://$1"
}
# No server speaks QUIC, so only a counter shows whether the datagrams arrive.
browse_with_quic() { browse "$1" --origin-to-force-quic-on="$1:443"; }
datagrams() { outside nft reset counter ip seen quic; }

# The mesh must not see these calls, or the steps would allow the host.
prints 'served by 10.81.0.5' https https://forbidden.test
prints '^1$' query forbidden.test
reaches_ssh forbidden.test
prints 'served by 10.81.0.5' browse forbidden.test
prints ERR_QUIC browse_with_quic forbidden.test
prints 'packets [1-9]' datagrams
prints '^10.81.0.5$' cat called
: >called

install -d -o 2000 proxies
weft agent --dev --hcl 'transparent_sidecars = true advertise_addr = "10.81.0.1"
    service { name = "web" port = 7001 connect { sidecar_service {} } }' >agent.log 2>&1 &
echo 'proxy_user = "2000" agent_user = "root" service "web" { users = ["nobody"] }' >owners.hcl
weft transparent run --config owners.hcl --state-dir state --proxy-state-dir "$work/proxies" 2>unit.log &
until_ok sh -c 'weft transparent status --state-dir state | grep "in the mesh"'

round() { https https://www.test && https https://many.test && query db.test && reaches_ssh git.test; }
set +o pipefail
round >/dev/null
prints 'served by' browse www.test
(for _ in $(seq 3000); do
    [ ! -e enough ] || break
    if round >/dev/null 2>>errors; then echo ok; else echo failed; fi
    sleep 0.1
done >rounds) &
load=$!
until_ok sh -c 'weft edges --outside | grep 10.81.0.4:22'
step edges
step 'intention suggest'
# The connections of psql and ssh have no name, so the operator puts it in the place of the address.
sed -i 's/"10.81.0.3"/"db.test"/; s/"10.81.0.4"/"git.test"/' outside/service-defaults/*
step apply | tail -n 3
for host in db.test git.test; do until_ok sh -c "weft edges --outside --remembered | grep $host"; done
step operator
prints 'served by' browse www.test
for host in {100..149}; do [ "$(https https://many.test --resolve "many.test:443:10.81.0.$host")" = "served by 10.81.0.$host" ]; done
touch enough
wait $load
prints_only ok cat rounds || { cat errors; exit 1; }
echo "$(grep -c ok rounds) rounds of curl, psql and ssh during the steps, none failed"

[ "$(https https://www.test --resolve www.test:443:10.81.0.5)" = 'served by 10.81.0.2' ]
fails_with 'reset by peer|SSL_ERROR_SYSCALL|unexpected eof' https https://forbidden.test --verbose
fails_with 'server closed the connection|reset by peer' query forbidden.test
fails_with 'Connection (reset|closed)' login forbidden.test
prints 'ERR_CONNECTION_(RESET|CLOSED)' browse forbidden.test
prints ERR_QUIC browse_with_quic forbidden.test
prints 'packets 0 ' datagrams
prints_no '^10.81.0.5$' cat called
weft edges --outside | grep 'forbidden.test:443.*(denied) Outside = deny'
echo "no client has reached the forbidden host"
