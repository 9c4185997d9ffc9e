#!/usr/bin/env bash
# Configures and starts the programs of one machine of the stack, as their own manuals say, without the mesh.
# usage: programs.sh        in the machine, as root
set -Eeuo pipefail
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
host=$(cat /etc/hostname)
address=$(getent ahostsv4 "$host" | awk '{ print $1; exit }')
cd /

postgres() {
    pg_dropcluster 15 main
    pg_createcluster 15 main -o listen_addresses='*' -- --auth=trust >/dev/null
    printf 'host %s all 10.80.0.0/24 scram-sha-256\n' all replication >>/etc/postgresql/15/main/pg_hba.conf
    if [ "$host" = db-2 ]; then
        rm -r /var/lib/postgresql/15/main
        runuser -u postgres -- pg_basebackup -c fast -R -d 'host=db-1 user=shop password=shop' -D /var/lib/postgresql/15/main
    fi
    systemctl enable --quiet --now postgresql@15-main
    [ "$host" = db-2 ] || runuser -u postgres -- psql -qc "create role shop login replication password 'shop'"
}

mariadb() {
    printf '[mysqld]\nbind-address = %s\nskip-name-resolve\n' "$address" >/etc/mysql/mariadb.conf.d/99-lan.cnf
    systemctl enable --quiet --now mariadb
    command mariadb -e "create user 'shop'@'10.80.0.13' identified by 'shop'"
}

redis() {
    printf 'bind 0.0.0.0\nprotected-mode no\n' >>/etc/redis/redis.conf
    [ "$host" = db-1 ] || echo 'replicaof 10.80.0.11 6379' >>/etc/redis/redis.conf
    printf '%s\n' 'port 26379' 'protected-mode no' 'dir /var/lib/redis' 'sentinel monitor main 10.80.0.11 6379 2' \
        'sentinel down-after-milliseconds main 5000' 'sentinel failover-timeout main 10000' >/etc/redis/sentinel.conf
    systemctl enable --quiet --now redis-server redis-sentinel
}

nats() {
    echo 'port: 4222, cluster { name: stack, port: 6222, routes: ["nats://db-1:6222"] }' >/etc/nats-server.conf
    systemctl enable --quiet --now nats-server
}

rabbitmq() {
    systemctl enable --quiet --now rabbitmq-server
    rabbitmqctl -q add_user shop shop >/dev/null
}

mail() {
    printf '%s\n' 'listen on 0.0.0.0' 'action "local" mbox' 'action "out" relay' 'match from any for local action "local"' \
        'match from local for any action "out"' >/etc/smtpd.conf
    systemctl enable --quiet --now opensmtpd
}

# web NAME PORT
web() {
    useradd --system "$1"
    printf '[Unit]\nWants=network-online.target\nAfter=network-online.target\n[Service]\nUser=%s\nRestart=always\nExecStart=/usr/bin/python3 /srv/web.py %s %s\n[Install]\nWantedBy=multi-user.target\n' \
        "$1" "$address" "$2" >"/etc/systemd/system/$1.service"
    systemctl enable --quiet --now "$1"
}

case $host in
    db-1) postgres; mariadb; redis; nats; rabbitmq; mail ;;
    db-2) postgres; redis; nats ;;
    app-1) redis; nats; web shop 8080; web blog 8081 ;;
esac
