#!/usr/bin/env bash
# Configures and starts the programs of one machine of patroni.sh, without sidecars.
# usage: patroni-programs.sh TOKEN        in the machine, as root. TOKEN: Patroni's ACL token
set -Eeuo pipefail
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
token=$1
host=$(cat /etc/hostname)
address=$(getent ahostsv4 "$host" | awk '{ print $1; exit }')
cd /

# Clients may call only HAProxy. No rule names a sidecar's port.
cat >/etc/firewalld/zones/public.xml <<'XML'
<zone>
  <protocol value="vrrp"/>
  <rule family="ipv4"><source address="10.80.0.20/31"/><port port="5432" protocol="tcp"/><accept/></rule>
  <rule family="ipv4"><source address="10.80.0.20/31"/><port port="8008" protocol="tcp"/><accept/></rule>
  <rule family="ipv4"><source address="10.80.0.13"/><port port="5000" protocol="tcp"/><accept/></rule>
</zone>
XML

cat >/etc/patroni/config.yml <<YAML
scope: main
name: $host
restapi: { listen: "$address:8008", connect_address: "$address:8008" }
consul: { host: "127.0.0.1:8500", token: "$token", register_service: true }
bootstrap:
  dcs: { loop_wait: 2 }
  initdb: [no-sync]
postgresql:
  listen: $address:5432
  connect_address: $address:5432
  use_unix_socket: true
  use_unix_socket_repl: true
  bin_dir: /usr/lib/postgresql/15/bin
  data_dir: /var/lib/postgresql/patroni
  basebackup: { checkpoint: fast }
  pg_hba:
    - local all all trust
    - local replication all trust
    - host all all 10.80.0.20/31 scram-sha-256
    - host replication all 10.80.0.20/31 scram-sha-256
  authentication:
    superuser: { username: postgres, password: secret }
    replication: { username: replicator, password: secret }
YAML

cat >/etc/haproxy/haproxy.cfg <<'HAPROXY'
global
    user haproxy
    maxconn 100
defaults
    mode tcp
    timeout connect 10s
    timeout check 10s
    timeout client 1m
    timeout server 1m
listen primary
    bind :5000
    option httpchk GET /primary
    default-server check port 8008 inter 2s on-marked-down shutdown-sessions
    server db-1 10.80.0.20:5432
    server db-2 10.80.0.21:5432
HAPROXY

cat >/etc/keepalived/keepalived.conf <<KEEPALIVED
vrrp_instance database {
    interface eth0
    virtual_router_id 1
    priority $((100 - ${host#db-}))
    virtual_ipaddress {
        10.80.0.100/24
    }
}
KEEPALIVED

systemctl enable --quiet --now firewalld patroni haproxy keepalived
