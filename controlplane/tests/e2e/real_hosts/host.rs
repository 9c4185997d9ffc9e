//! A machine on which the real `weft transparent enable` runs, with its own `/etc`, `/run` and `/var/lib`.
//!
//! ```text
//! client, in the mesh ─ 10.78.0.0/24 ─ machine: db, api, an exporter ─ 10.79.0.0/24 ─ stranger, with outside servers
//! ```

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use futures::future::join_all;
use serde_json::json;
use weft_testkit::{Agent, Host, Process, SECOND, Scratch, binary, envoy_binary, envoy_complaints, until, until_ok};

use super::drawn::Drawn;

/// The name, the user, the port and the sidecar's port of each service of the machine.
pub(crate) const SERVICES: [(&str, u32, u16, u16); 2] = [("db", 2001, 5000, 21000), ("api", 2002, 8080, 21001)];

const PEER: &str = "/usr/bin/python3 -S /run/host/peer.py";

/// Stands in for systemd, with the signals of the shipped unit.
const SYSTEMCTL: &str = r#"#!/bin/sh
unit=$(cat /run/host/unit.pid 2>/dev/null)
runs() { [ -n "$unit" ] && [ -e "/proc/$unit/exe" ]; }
stop() { if runs; then kill "-$1" "$unit"; fi; while runs; do sleep 0.02; done; }
start() {
    runs && return
    weft transparent run -- $PROXY_FLAGS </dev/null >>/run/host/unit.log 2>&1 &
    echo $! >/run/host/unit.pid
}
case "$*" in
    cat*) ;;
    "reload weft.service") kill -HUP "$AGENT" ;;
    *weft-proxies*) exit 1 ;;
    is-*) runs ;;
    enable* | start*) start ;;
    disable* | stop*) stop TERM ;;
    restart*) stop USR1; start ;;
    *) exit 1 ;;
esac
"#;

/// The result of each call, by `CALLER SOURCE,ADDRESS,PORT`.
pub(crate) type Table = BTreeMap<String, String>;

pub(crate) struct RealHost {
    /// A neighbour in the mesh, and one outside it.
    pub(crate) client: Host,
    pub(crate) stranger: Host,
    pub(crate) agent: Agent,
    pub(crate) applications: BTreeMap<&'static str, Process>,
    addresses: Vec<&'static str>,
    has_envoy: bool,
    pub(crate) scratch: Scratch,
}

pub(crate) fn as_user(uid: u32) -> Host {
    Host::OWN.as_user(uid)
}

/// The calls that an application has answered.
pub(crate) fn answered(table: &Table) -> Table {
    let mut table = table.clone();
    table.retain(|_, result| result.contains(" sees "));
    table
}

/// Makes calls of the form `SOURCE,ADDRESS,PORT`, separated by spaces.
pub(crate) async fn call(caller: Host, seconds: f32, ways: &str) -> Table {
    serde_json::from_str(&caller.run(&format!("{PEER} call {seconds} {ways}")).await.unwrap()).unwrap()
}

pub(crate) async fn until_result(caller: Host, way: &str, wanted: &str) {
    until_ok(&format!("{way} gives {wanted:?} to {caller:?}"), 10 * SECOND, async || {
        let result = call(caller, 1.0, way).await.remove(way).unwrap();
        if result == wanted { Ok(()) } else { Err(result) }
    })
    .await;
}

pub(crate) fn load(firewall: &str) {
    fs::write("/run/host/firewall.nft", firewall).unwrap();
    Host::OWN.sh("nft -f /run/host/firewall.nft");
}

impl RealHost {
    /// Starts a machine that is not transparent yet, in a permissive mesh. The test has to run `in_own_network`.
    pub(crate) async fn start(drawn: &Drawn) -> Self {
        let scratch = Scratch::new();
        install();

        let client = Host::OWN.neighbour(78);
        let stranger = Host::OWN.neighbour(79);
        stranger.sh("ip addr add 10.79.0.3/24 dev to79; ip addr add 100.64.0.2/32 dev to79");
        stranger.sh("ip route add default via 10.79.0.1");
        client.sh("ip route add default via 10.78.0.1");
        Host::OWN.sh("ip route add 100.64.0.2 dev to79");
        if let Some(address) = drawn.floating_address {
            Host::OWN.sh(&format!("ip addr add {address}/32 dev lo"));
        }

        configure(drawn, client);
        let agent = Agent::dev_with(&scratch, &["--config-dir", "/etc/weft.d"]).await;
        agent.write_config(&json!({ "Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true })).await;

        let mut host = Self {
            client,
            stranger,
            agent,
            applications: BTreeMap::new(),
            addresses: ["10.78.0.1", "10.79.0.1"].into_iter().chain(drawn.floating_address).collect(),
            has_envoy: drawn.has_envoy,
            scratch,
        };
        host.set_mode("permissive").await;
        for (name, user, port, _) in SERVICES.into_iter().filter(|(name, ..)| drawn.dead != Some(*name)) {
            host.serve(as_user(user), name, port).await;
        }
        host.serve(as_user(2008), "exporter", 9100).await;
        host.serve(host.stranger, "outside", 7000).await;
        host.serve(host.stranger, "aliased", 7001).await;

        // IPv6 needs a moment on a new link.
        until_result(host.stranger, ",fd79::1,9100", "exporter sees fd79::2").await;
        load(&drawn.firewall);
        host
    }

    /// Starts an application at all addresses, and waits until it listens.
    pub(crate) async fn serve(&mut self, place: Host, name: &'static str, port: u16) {
        self.serve_at(place, name, "::", port).await;
    }

    pub(crate) async fn serve_at(&mut self, place: Host, name: &'static str, address: &str, port: u16) {
        let line = format!("{PEER} serve {name} {address} {port}");
        self.applications.insert(name, place.start(name, &line, self.scratch.path()));
        until("the application listens", 5 * SECOND, async || !place.sh(&format!("ss -Hltn sport {port}")).is_empty())
            .await;
    }

    pub(crate) async fn set_mode(&self, mode: &str) {
        self.agent.write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "MutualTLSMode": mode })).await;
    }

    pub(crate) async fn weft(&self, arguments: &str) -> Result<String, String> {
        self.shell(&format!("weft {arguments}")).await
    }

    /// Runs `weft`, which must fail with this reason, and returns all that it prints.
    pub(crate) async fn weft_fails_with(&self, arguments: &str, reason: &str) -> String {
        Host::OWN.fails_with(&self.script(&format!("weft {arguments}")), reason).await
    }

    /// Runs a command as the machine's root, and returns all that it prints.
    pub(crate) async fn shell(&self, line: &str) -> Result<String, String> {
        Host::OWN.run(&self.script(line)).await
    }

    /// A script that runs `line` with the machine's programs and variables.
    pub(crate) fn script(&self, line: &str) -> String {
        let address = self.agent.address();
        let pid = self.agent.id();
        let flags = if self.has_envoy { "-- --concurrency 1" } else { "--concurrency 1" };
        format!(
            "export PATH=/run/host:/usr/sbin:/usr/bin WEFT_HTTP_ADDR={address} AGENT={pid} PROXY_FLAGS='{flags}'
            exec 2>&1
            {line}"
        )
    }

    pub(crate) fn signal_unit(&self, signal: &str) {
        Host::OWN.sh(&format!("kill -{signal} {}", fs::read_to_string("/run/host/unit.pid").unwrap()));
    }

    /// Who reaches what, and as whom.
    pub(crate) async fn table(&self) -> Table {
        let to_machine = |source: &str| ways(source, &self.addresses, &[5000, 8080, 9100, 80]);
        let outside = ways("", &["10.79.0.2", "10.79.0.3", "100.64.0.2", "fd79::2"], &[7000, 80]);

        let mut of_stranger = ways("", &["fd79::1"], &[5000, 8080, 80, 21000, 21001]);
        for source in ["10.79.0.2", "10.79.0.3", "100.64.0.2"] {
            of_stranger += &(to_machine(source) + &ways(source, &["10.79.0.1"], &[21000, 21001]));
        }
        let mut callers = vec![
            ("stranger".to_owned(), self.stranger, of_stranger),
            ("client".to_owned(), self.client, to_machine("") + &ways("", &["fd78::1"], &[5000, 8080])),
        ];
        for user in [2001, 2002, 2009] {
            callers.push((user.to_string(), as_user(user), to_machine("") + &outside));
        }

        let results = join_all(callers.iter().map(|(_, caller, ways)| call(*caller, 1.5, ways))).await;
        let mut table = Table::new();
        for ((caller, ..), results) in callers.iter().zip(results) {
            table.extend(results.into_iter().map(|(way, result)| (format!("{caller} {way}"), result)));
        }
        table
    }

    /// The process IDs of the proxies that the unit knows.
    pub(crate) fn proxies(&self) -> Vec<String> {
        let saved = fs::read("/var/lib/weft-transparent/processes.json").unwrap_or_default();
        let saved: serde_json::Value = serde_json::from_slice(&saved).unwrap_or_default();
        let proxies = saved["proxies"].as_object().into_iter().flat_map(|proxies| proxies.values());
        proxies.flat_map(|processes| processes.as_array().unwrap()).map(|process| process[0].to_string()).collect()
    }
}

impl Drop for RealHost {
    fn drop(&mut self) {
        // An ID that has been reused belongs to a process with other mounts.
        let unit = fs::read_to_string("/run/host/unit.pid").unwrap_or_default();
        for pid in std::iter::once(unit.trim().to_owned()).chain(self.proxies()) {
            if fs::read_link(format!("/proc/{pid}/ns/mnt")).ok() == fs::read_link("/proc/self/ns/mnt").ok() {
                Host::OWN.sh(&format!("kill -KILL {pid} || true"));
            }
        }

        // The unit is no `Process`, so its Envoys are judged here.
        let log = fs::read_to_string("/run/host/unit.log").unwrap_or_default();
        if std::thread::panicking() {
            eprintln!("{log}");
        } else {
            assert_eq!(envoy_complaints(&log), [""; 0]);
        }
    }
}

fn ways(source: &str, addresses: &[&str], ports: &[u16]) -> String {
    let mut ways = String::new();
    for address in addresses {
        ways.extend(ports.iter().map(|port| format!("{source},{address},{port} ")));
    }
    ways
}

/// Gives the test its own system directories, with the programs in `/run/host`.
fn install() {
    Host::OWN.sh("mount -t tmpfs -o mode=755 run /run");
    Host::OWN.sh("install -d /run/host /run/etc /run/work");
    Host::OWN.sh("mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work etc /etc");

    fs::write("/run/host/systemctl", SYSTEMCTL).unwrap();
    fs::write("/run/host/peer.py", include_str!("peer.py")).unwrap();
    Host::OWN.sh("chmod 755 /run/host/systemctl /run/host/peer.py");
    install_program("weft", &binary());
    install_program("envoy", &envoy_binary());

    Host::OWN.sh("mount -t tmpfs -o mode=755 lib /var/lib");
    Host::OWN.sh("install -d -o 2000 /var/lib/weft-proxy /etc/weft.d");
    Host::OWN.sh("mount -t tmpfs -o mode=755 settings /etc/weft.d");
}

/// Other users cannot enter the folders of the programs.
pub(crate) fn install_program(name: &str, program: &Path) {
    let path = format!("/run/host/{name}");
    if !Path::new(&path).exists() {
        fs::write(&path, "").unwrap();
    }
    Host::OWN.sh(&format!("mount --bind {} {path}", program.display()));
}

/// Writes the agent's configuration and the owners.
fn configure(drawn: &Drawn, client: Host) {
    let connect = |port: u16| json!({ "sidecar_service": { "port": port, "checks": [{ "name": "up", "ttl": "1h", "status": "passing" }] } });
    let mut services = vec![json!({ "name": "client", "address": "10.78.0.2", "connect": connect(21002) })];
    for (name, _, port, sidecar_port) in SERVICES {
        services.push(json!({ "name": name, "port": port, "connect": connect(sidecar_port) }));
    }
    let agent = json!({ "advertise_addr": "10.78.0.1", "advertise_addr_ipv6": "fd78::1", "services": services });
    fs::write("/etc/weft.d/agent.json", agent.to_string()).unwrap();

    let proxy = if drawn.has_envoy { "envoy" } else { "weft" };
    let second_owner = if drawn.has_second_owner { r#", "2009""# } else { "" };
    let netns = client.netns();
    let owners = format!(
        r#"proxy = "{proxy}" proxy_user = "2000" agent_user = "root"
        service "db" {{ users = ["2001"] }}
        service "api" {{ users = ["2002"{second_owner}] }}
        service "client" {{ netns = "{netns}" }}"#
    );
    fs::write("/etc/weft-transparent.hcl", owners).unwrap();
}
