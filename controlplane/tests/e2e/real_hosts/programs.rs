//! Real firewalls, a real load balancer and the released version judge the move.

use std::fs;

use weft_testkit::{Host, Process, SECOND, binary, in_own_network, program_from, until, until_ok};

use super::drawn::{Drawn, firewall};
use super::host::{RealHost, as_user, call, install_program, load, until_result};
use super::verified::until_printed;
use super::{a_restart_refuses_no_call, follow_advice, record, until_unchanged};

const OF_FRIEND: &str = "10.79.0.2,10.79.0.1,5000";
const OF_STRANGER: &str = "10.79.0.3,10.79.0.1,5000";

async fn start() -> Option<RealHost> {
    if !in_own_network() {
        return None;
    }
    let host = RealHost::start(&Drawn::default()).await;

    let unpacked = program_from("WEFT_FIREWALLS", "scripts/firewalls.sh");
    let install = format!("cp -r {0}/etc / && mount -t overlay -o lowerdir={0}/usr:/usr usr /usr", unpacked.display());
    host.shell(&install).await.unwrap();
    Some(host)
}

/// Starts a daemon, and waits until the command `is_ready` succeeds.
async fn daemon(host: &RealHost, place: Host, name: &str, line: &str, is_ready: &str) -> Process {
    let process = place.start(name, line, host.scratch.path());
    until_ok(is_ready, 20 * SECOND, async || place.run(&host.script(is_ready)).await).await;
    process
}

/// Moves a host whose firewall admits only some callers to `db`, and restricts egress.
async fn moves_unchanged(host: &RealHost, reload: &str) {
    let before = record(host).await;
    assert_eq!(before[&format!("stranger {OF_FRIEND}")], "db sees 10.79.0.2");
    assert!(!before[&format!("stranger {OF_STRANGER}")].contains("sees"));

    host.weft("transparent enable").await.unwrap();
    until_unchanged(host, &before).await;
    host.shell(reload).await.unwrap();
    until_unchanged(host, &before).await;
}

/// Starts firewalld, which admits two callers to `db`.
async fn firewalld(host: &RealHost) -> [Process; 2] {
    // If this machine has polkit, the bus would start it, and it knows no action of a firewalld that is only unpacked.
    let services = "/usr/share/dbus-1/system-services";
    host.shell(&format!("[ ! -d {services} ] || mount -t tmpfs services {services}")).await.unwrap();

    host.shell("install -d /run/dbus").await.unwrap();
    let bus =
        daemon(host, Host::OWN, "dbus", "dbus-daemon --system --nofork", "test -S /run/dbus/system_bus_socket").await;
    let firewalld =
        daemon(host, Host::OWN, "firewalld", "firewalld --nofork --log-target console", "firewall-cmd --state").await;

    let zones = "
        firewall-cmd --permanent --zone work --add-source 10.79.0.2 --add-source 10.78.0.2
        firewall-cmd --permanent --zone work --add-port 5000/tcp
        firewall-cmd --permanent --add-port 8080/tcp
        firewall-cmd --permanent --add-forward-port port=80:proto=tcp:toport=8080
        firewall-cmd --reload";
    host.shell(zones).await.unwrap();
    [firewalld, bus]
}

async fn enable_with_version_0_3(host: &RealHost) {
    install_program("weft", &program_from("WEFT_RELEASED_MACHINE", "scripts/released.sh e22d4e3e"));
    host.weft("transparent enable").await.unwrap();
    until_result(host.stranger, OF_FRIEND, "db sees 10.79.0.2").await;
    install_program("weft", &binary());
}

#[tokio::test]
#[ignore = "needs firewalld and version 0.3"]
async fn the_upgrade_from_version_0_3_restores_firewalld() {
    let Some(host) = start().await else { return };
    let _firewalld = firewalld(&host).await;
    host.shell("firewall-cmd --zone work --add-port 21000/tcp && firewall-cmd --add-port 21001/tcp").await.unwrap();
    enable_with_version_0_3(&host).await;
    until_result(host.stranger, OF_STRANGER, "db sees 10.79.0.3").await;

    host.signal_unit("USR2");
    until("the machine has switched", 40 * SECOND, async || host.weft("transparent status").await.is_ok()).await;
    until_result(host.stranger, OF_STRANGER, "unreachable").await;
    until_result(host.stranger, OF_FRIEND, "db sees 10.79.0.2").await;
    until_result(host.client, ",10.78.0.1,5000", "db sees 10.78.0.2").await;
}

#[tokio::test]
#[ignore = "needs firewalld"]
async fn firewalld_decides_as_before() {
    let Some(host) = start().await else { return };
    let _firewalld = firewalld(&host).await;
    moves_unchanged(&host, "firewall-cmd --reload").await;

    let egress = "
        firewall-cmd --permanent --new-policy egress
        firewall-cmd --permanent --policy egress --add-ingress-zone HOST
        firewall-cmd --permanent --policy egress --add-egress-zone ANY
        firewall-cmd --permanent --policy egress --add-port 7000/tcp
        firewall-cmd --permanent --policy egress --set-target DROP
        firewall-cmd --reload";
    host.shell(egress).await.unwrap();
    follow_advice(&host).await;
    host.weft("transparent enable").await.unwrap();
    until_result(host.stranger, OF_FRIEND, "db sees 10.79.0.2").await;
    until_result(as_user(2001), ",10.79.0.2,7000", "outside sees 10.79.0.1").await;
    until_result(as_user(2001), ",10.79.0.2,7001", "unreachable").await;
}

#[tokio::test]
#[ignore = "needs firewalld"]
async fn firewalld_decides_after_redirect_traffic() {
    let Some(host) = start().await else { return };
    let _firewalld = firewalld(&host).await;
    let _proxy = super::evasions::redirect_behind_firewall(&host, true).await;
}

#[tokio::test]
#[ignore = "needs ufw"]
async fn ufw_decides_as_before() {
    let Some(host) = start().await else { return };
    let rules = "
        echo > /etc/ufw/sysctl.conf
        ufw allow 8080/tcp
        ufw allow from 10.79.0.2 to any port 5000
        ufw allow in on to78 to any port 5000
        ufw reject out to 10.79.0.3 port 7000
        ufw --force enable";
    host.shell(rules).await.unwrap();
    moves_unchanged(&host, "ufw reload").await;
}

#[tokio::test]
#[ignore = "needs iptables"]
async fn legacy_iptables_decides_as_before() {
    let Some(host) = start().await else { return };
    let rules = "
        iptables-legacy -A INPUT -s 10.79.0.3 -p tcp --dport 5000 -j REJECT
        iptables-legacy -A OUTPUT -o lo -j ACCEPT
        iptables-legacy -A OUTPUT -m state --state ESTABLISHED,RELATED -j ACCEPT
        iptables-legacy -A OUTPUT -m owner --uid-owner 2001 -d 10.79.0.0/24 -j REJECT
        iptables-legacy -A OUTPUT -p tcp --dport 7000 -m comment --comment 'not -j DROP' -j ACCEPT
        iptables-legacy -P OUTPUT DROP";
    host.shell(rules).await.unwrap();
    follow_advice(&host).await;
    moves_unchanged(&host, "iptables-legacy-save > /run/saved && iptables-legacy-restore /run/saved").await;
}

#[tokio::test]
#[ignore = "needs fail2ban"]
async fn bans_of_fail2ban_apply() {
    let Some(host) = start().await else { return };
    let jails = "[DEFAULT]\nport = 5000\nfilter = sshd\nlogpath = /run/db.log\nbackend = polling\nusedns = no\nignoreself = false\n\
                 [sshd]\nenabled = false\n\
                 [iptables]\nenabled = true\nbanaction = iptables-multiport\n\
                 [nftables]\nenabled = true\nbanaction = nftables-multiport\n";
    fs::write("/etc/fail2ban/jail.local", jails).unwrap();
    host.shell("install -d /run/fail2ban /var/lib/fail2ban && touch /run/db.log").await.unwrap();
    let _server = daemon(
        &host,
        Host::OWN,
        "fail2ban",
        "fail2ban-server -f --logtarget stderr start",
        "fail2ban-client status nftables",
    )
    .await;
    host.weft("transparent enable").await.unwrap();

    for jail in ["iptables", "nftables"] {
        until_result(host.stranger, OF_STRANGER, "db sees 10.79.0.3").await;
        host.shell(&format!("fail2ban-client set {jail} banip 10.79.0.3")).await.unwrap();
        until_result(host.stranger, OF_STRANGER, "refused").await;
        until_result(host.stranger, "10.79.0.3,10.79.0.1,21000", "unreachable").await;
        until_result(host.stranger, OF_FRIEND, "db sees 10.79.0.2").await;
        host.shell("fail2ban-client unban --all").await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn haproxy_notices_a_dead_backend() {
    let Some(mut host) = start().await else { return };
    host.weft("transparent enable").await.unwrap();
    let config = "listen both\n bind 127.0.0.1:6000\n mode tcp\n maxconn 10\n default-server check inter 500ms\n timeout check 10s\n \
                  server db 10.78.0.1:5000\n server api 10.78.0.1:8080\n";
    fs::write("/run/haproxy.cfg", config).unwrap();

    let mut balancers = Vec::new();
    for (name, place) in [("meshed", host.client), ("unmeshed", host.stranger)] {
        let line = "haproxy -n 100 -db -f /run/haproxy.cfg";
        balancers.push((daemon(&host, place, name, line, "ss -ltn | grep :6000").await, place));
    }

    host.applications.remove("db");
    for (haproxy, place) in &balancers {
        until("HAProxy's check fails", 10 * SECOND, async || haproxy.log().contains("both/db is DOWN")).await;
        for _ in 0..20 {
            let results = call(*place, 10.0, ",127.0.0.1,6000").await;
            assert!(results.values().all(|result| result.starts_with("api sees")), "{results:?}");
        }
    }

    host.serve(as_user(2001), "db", 5000).await;
    for (haproxy, _) in &balancers {
        until("HAProxy's check passes", 10 * SECOND, async || haproxy.log().contains("both/db is UP")).await;
    }
}

#[tokio::test]
#[ignore = "needs version 0.3"]
async fn a_machine_of_version_0_3_works_after_the_upgrade() {
    let Some(mut host) = start().await else { return };
    let admitting = |ports: &str| {
        let rule = format!("tcp dport {ports} accept");
        let rules = ["iif lo accept", "ct state established accept", &rule, "reject with tcp reset"];
        firewall(&rules.map(|rule| ("input", rule)))
    };
    load(&admitting("21000-21255"));
    enable_with_version_0_3(&host).await;
    host.signal_unit("USR2");
    until("the new proxies have taken over", 20 * SECOND, async || host.proxies().len() == 3).await;
    a_restart_refuses_no_call(&host).await;

    host.applications.remove("api");
    until_result(host.stranger, ",10.78.0.1,8080", "refused").await;
    until_result(host.client, ",10.78.0.1,8080", "refused").await;

    until_printed(&host, "weft transparent status", "bypass the firewall's rule `table inet host").await;
    until_printed(&host, "weft lint", "bypass a rule of the firewall").await;
    until_printed(&host, "weft status", "not in the mesh: api, db").await;
    until_printed(&host, "weft verify db", "✕ closed     db: ").await;
    until_result(host.client, ",10.78.0.1,5000", "db sees 10.78.0.2").await;

    let switch = "transparent enable --firewall-sees-applications";
    host.weft_fails_with(switch, "lets callers reach the sidecar").await;

    load(&admitting("5000"));
    host.weft(switch).await.unwrap();
    until_result(host.stranger, OF_FRIEND, "db sees 10.79.0.2").await;
    until_result(host.client, ",10.78.0.1,5000", "db sees 10.78.0.2").await;

    host.weft("transparent disable").await.unwrap();
    assert_eq!(host.shell("nft list tables").await.unwrap(), "table inet host\n");
}

/// The directory of a new slice with one unit. It is removed with its processes when this is dropped.
struct Slice(String);

impl Slice {
    async fn create(host: &RealHost, unit: &str) -> Self {
        let create = "dir=$(mktemp -d --suffix .slice -p $(findmnt -nft cgroup2 -o target))";
        Self(host.shell(&format!("{create} && mkdir $dir/{unit} && printf $dir")).await.unwrap())
    }
}

impl Drop for Slice {
    fn drop(&mut self) {
        let remove = "for _ in $(seq 50); do find $dir -type d -delete && break; sleep 0.1; done";
        Host::OWN.sh(&format!("dir={}; echo 1 >$dir/cgroup.kill || true; {remove}", self.0));
    }
}

#[tokio::test]
#[ignore = "creates cgroups"]
async fn verify_dials_from_the_cgroup_of_an_owner() {
    if !in_own_network() {
        return;
    }
    let host = RealHost::start(&Drawn::default()).await;
    let Slice(dir) = &Slice::create(&host, "api.service").await;
    let (_, name) = dir.rsplit_once('/').unwrap();
    fs::write(format!("{dir}/api.service/cgroup.procs"), host.applications["api"].id().to_string()).unwrap();
    host.shell(&format!(r#"sed -i 's/users = ."2002"./slice = "{name}"/' /etc/weft-transparent.hcl"#)).await.unwrap();
    host.weft("transparent enable").await.unwrap();
    until_printed(&host, "weft verify db", "✓ reachable  api → db").await;

    let path = dir.strip_prefix("/sys/fs/cgroup/").unwrap();
    load(&firewall(&[("output", &format!(r#"tcp dport 5000 socket cgroupv2 level 2 "{path}/api.service" drop"#))]));
    until_printed(&host, "weft verify db", "✕ reachable  api → db").await;

    // A running unit would create the slice again.
    host.weft("transparent disable").await.unwrap();
}

#[tokio::test]
#[ignore = "needs version 0.3"]
async fn a_restart_stops_the_envoys_that_version_0_3_leaves_behind() {
    if !in_own_network() {
        return;
    }
    let host = RealHost::start(&Drawn { has_envoy: true, ..Drawn::default() }).await;
    let Slice(dir) = &Slice::create(&host, "weft-transparent.service").await;
    let unit = format!("{dir}/weft-transparent.service");
    host.shell(&format!("sed -i '/runs && return/a echo 0 >{unit}/cgroup.procs' /run/host/systemctl")).await.unwrap();
    enable_with_version_0_3(&host).await;
    let members = || fs::read_to_string(format!("{unit}/cgroup.procs")).unwrap();
    let previous = members();
    assert!(previous.lines().count() > 3, "{previous}");

    // Version 0.3 does not know the signal of a restart, and ends without stopping its proxies.
    host.shell("systemctl restart weft-transparent").await.unwrap();
    until("only new processes run", 30 * SECOND, async || {
        members().lines().all(|pid| previous.lines().all(|old| old != pid))
    })
    .await;
    until_result(host.client, ",10.78.0.1,5000", "db sees 10.78.0.2").await;
}
