#!/usr/bin/env bash
# Tests the package in a container with a minimal Debian and systemd: an agent, two sidecars, a gateway, calls and
# intentions, then an upgrade and a downgrade during calls, removal and purge.
# usage: test.sh BINARY [SUITE]        needs root
set -Eeuo pipefail
suite=${2:-bookworm}
declare -A number=([server]=10)
# shellcheck source=../machines.sh
source "$(dirname "$0")/../machines.sh"

inside() { on server "$@"; }

prepare "$1"
version=$("$work/weft" version | sed -n 's/^weft v//p')
COMPRESSION=none "$root/deploy/debian/build.sh" "$work/weft" "$work/base/srv" "$version+next" >/dev/null
new_disk server
if ! boot server; then
    tail -n 20 "$work/server/boot.log" >&2
    echo "NOT RUN: systemd-nspawn cannot boot a container on this machine: the package was built, but not tested"
    [ -z "${WEFT_NO_SKIP:-}" ]
    exit
fi
is() { [ "$(inside systemctl show -P "$2" "$1")" = "$3" ]; }

old=/srv/weft_${version}_$(dpkg --print-architecture).deb
new=/srv/weft_$version+next_$(dpkg --print-architecture).deb
inside dpkg -i "$old" >/dev/null
[ "$(inside systemctl is-enabled weft || true)" = disabled ]
is weft ActiveState inactive
[ "$(inside stat -c %U:%G:%a /etc/weft.d)" = root:weft:750 ]
inside grep -q 'id="mdbook-searchbar"' /usr/share/doc/weft/manual/getting-started.html
inside sh -c 'grep -q canary /usr/share/doc/weft/manual/searchindex*.js'
say "the package is installed, and the agent is not started before it is configured"

inside tee /etc/weft.d/server.hcl >/dev/null <<'HCL'
server           = true
bootstrap_expect = 1
bind_addr        = "127.0.0.1"
addresses { http = "127.0.0.1 unix:///run/weft/http.sock" }
unix_sockets { group = "weft" }
HCL
inside systemctl enable --quiet --now weft
inside curl -sSf 127.0.0.1:8500/v1/status/leader | grep -q 8300
inside curl -sSf --unix-socket /run/weft/http.sock localhost/v1/agent/host | grep -F "$(uname -r)" >/dev/null
# The package does not depend on procps.
inside rm /bin/kill
inside systemctl reload weft
inside weft kv put kept before >/dev/null
exposure=$(inside systemd-analyze security --no-pager weft | sed -n 's/.*exposure level for weft.service: \([0-9.]*\).*/\1/p')
awk -v exposure="$exposure" 'BEGIN { exit !(exposure != "" && exposure <= 1.5) }'
say "the started agent answers; systemd-analyze security: $exposure"

inside mkdir /srv/www
inside tee /srv/www/index.html >/dev/null <<<hello
inside systemd-run --quiet --unit api busybox httpd -f -p 127.0.0.1:9001 -h /srv/www
inside tee /srv/services.hcl >/dev/null <<'HCL'
service { name = "api" port = 9001 connect { sidecar_service {} } }
service { name = "web" port = 9000 connect { sidecar_service { proxy { upstreams = [{ destination_name = "api", local_bind_port = 5000 }] } } } }
HCL
inside weft services register /srv/services.hcl >/dev/null
inside systemctl enable --quiet --now weft-proxies
call() { inside curl -sSf -m 10 127.0.0.1:5000 "$@"; }
until_ok call
inside weft intention create --deny web api >/dev/null
until_ok fails_with 'reset by peer|Empty reply' call --verbose
inside weft intention create --allow --replace web api >/dev/null
until_ok call
say "weft-proxies runs both sidecars; intentions deny and allow the call"

inside weft connect expose --service api --ingress-gateway front --port 80 >/dev/null
inside tee /etc/default/weft-gateway-ingress >/dev/null <<<'WEFT_GATEWAY_ARGS="--service front"'
inside systemctl enable --quiet --now weft-gateway@ingress
until_ok inside curl -sSf -m 10 127.0.0.1:80
say "weft-gateway@ingress registers a gateway, which listens on port 80"

inside tee /srv/calls >/dev/null <<'SH'
until [ -e /srv/enough ]; do
    curl -sS -m 10 127.0.0.1:5000 127.0.0.1:80 2>&1 || true
    sleep 0.01
done >/srv/answers
SH
answers=$work/server/root/srv/answers
calls_made() { [ "$(grep -c '' "$answers")" -ge "$1" ]; }
during_calls() {
    inside rm -f /srv/enough
    inside sh /srv/calls &
    local calls=$!
    "$@"
    until_ok calls_made 50
    inside touch /srv/enough
    wait $calls
    prints_only hello cat "$answers"
    say "$(grep -c '' "$answers") calls meanwhile, none failed"
}
pid() { inside systemctl show -P MainPID "$1"; }
processes() { inside ps -e -o pid=,comm=; }
install_version() {
    local agent sidecar gateway proxy
    gateway=$(inside pgrep -P "$(pid weft-gateway@ingress)")
    agent=$(pid weft) sidecar=$(inside pgrep -o -f 'connect proxy.*--proxy-id=web')
    for proxy in "$sidecar" "$gateway"; do prints "^ *$proxy " processes; done
    inside dpkg --force-confold -i "$1" >/dev/null 2>"$work/dpkg.log"
    [ "$(pid weft)" != "$agent" ]
    is weft ActiveState active
    until_ok prints_no "^ *($sidecar|$gateway) " processes
    is weft-proxies ActiveState active
    [ "$(inside weft kv get kept)" = before ]
}
say "systemctl restart weft"
during_calls inside systemctl restart weft
say "upgrade"
inside sh -c 'echo "# mine" >>/etc/weft.d/weft.hcl'
during_calls install_version "$new"
inside grep -q '# mine' /etc/weft.d/weft.hcl
say "downgrade"
during_calls install_version "$old"

inside cp /etc/weft.d/server.hcl /srv
inside tee /etc/weft.d/server.hcl >/dev/null <<<'server = 7'
fails_with 'control process exited with error code' inside systemctl restart weft
until_ok prints 'server.hcl: line 1.*expected true or false' inside journalctl --no-pager -u weft
inside cp /srv/server.hcl /etc/weft.d
inside systemctl reset-failed weft
inside systemctl restart weft
say "the agent does not start with an invalid configuration, and logs the reason"

is weft ActiveState active
prints ' weft$' processes
inside dpkg -r weft >/dev/null 2>&1
prints_no ' weft$' processes
prints '^weft$' inside ls /var/lib
inside dpkg -P weft >/dev/null 2>&1
prints_no '^weft$' inside ls /var/lib
inside test -e /etc/weft.d/server.hcl
say "removal stops the agent and keeps its data; purge deletes all files except the administrator's own"
