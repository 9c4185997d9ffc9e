//! A transparent machine with several services, a container and a stranger, over IPv4 and IPv6.
//!
//! ```text
//! container, 10.78.0.2      machine, 10.78.0.1 and 10.79.0.1        stranger, 10.79.0.2
//! cache                     agent; db, api, blog and others as users
//! ```

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tokio::net::UdpSocket;
use weft_testkit::{Agent, Process, SECOND, Scratch, binary, envoy_binary, in_own_network, run, until, until_ok};

use crate::transparent::sh;

/// Answers each request with the address of its client, or with the first line that it has received.
const APPLICATION: &str = r#"
import socket, socketserver, ssl, sys
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        first = self.rfile.readline().decode()
        while self.rfile.readline().strip():
            pass
        text = " ".join(first.split()[:3]) if first.startswith("PROXY") else self.client_address[0].removeprefix("::ffff:")
        text += " second" * (sys.argv[1] == "10.78.0.3")
        self.wfile.write(f"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {len(text)}\r\n\r\n{text}".encode())
class Server(socketserver.ThreadingTCPServer):
    address_family = socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET
server = Server((sys.argv[1], int(sys.argv[2])), Handler)
if sys.argv[3:]:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(sys.argv[3])
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
"#;

const DB: &str = "setpriv --clear-groups --reuid 2001";
const API: &str = "setpriv --clear-groups --reuid 2002";
const BLOG: &str = "setpriv --clear-groups --reuid 2003";
const NOBODY: &str = "setpriv --clear-groups --reuid 2009";

struct Machine {
    /// The prefixes of commands that run in the container, and as the stranger.
    container: String,
    stranger: String,
    dir: PathBuf,
    unit: Unit,
    agent: Agent,
    _processes: Vec<Process>,
    _scratch: Scratch,
}

/// `weft transparent run` with the owners in `owners.json`.
pub(crate) struct Unit(Process);

impl Unit {
    pub(crate) fn start(dir: &Path, agent: &Agent, proxy: &str) -> Self {
        let path = |name: &str| dir.join(name).display().to_string();
        // Other users cannot enter the folders of the test and of the programs.
        for (name, program) in [("weft", binary()), ("envoy", envoy_binary())] {
            fs::write(path(name), "").unwrap();
            sh(&format!("mount --bind {} {}", program.display(), path(name)));
        }
        sh(&format!("install -d -o 2000 {}", path("proxies")));
        sh(&format!("chmod a+rX {}", path("")));
        let mut unit = command(&format!("{} transparent run --config {}", path("weft"), path("owners.json")));
        unit.args(["--state-dir", &path("state"), "--proxy-state-dir", &path("proxies"), "--"]);
        unit.args((proxy == "envoy").then_some("--")).args(["--concurrency", "1"]);
        unit.env("WEFT_HTTP_ADDR", agent.address()).env("PATH", format!("{}:/usr/sbin:/usr/bin", path("")));
        Self(Process::start("unit", &mut unit, dir))
    }
}

impl Drop for Unit {
    /// A killed unit would leave its proxies behind.
    fn drop(&mut self) {
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.0.id())).unwrap_or_default();
        let _ =
            Command::new("kill").args(["-KILL", &self.0.id().to_string()]).args(children.split_whitespace()).output();
    }
}

pub(crate) fn command(line: &str) -> Command {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap());
    command.args(words).stdin(Stdio::null());
    command
}

pub(crate) async fn output(line: String) -> String {
    let ended = tokio::task::spawn_blocking(move || command(&line).output().unwrap()).await.unwrap();
    String::from_utf8_lossy(&ended.stdout).trim().to_owned()
}

pub(crate) async fn call(caller: &str, url: &str) -> String {
    output(format!("{caller} curl -sgk --max-time 5 {url}")).await
}

/// Waits until a call gets this answer; an empty one: until it fails.
pub(crate) async fn until_answered(caller: &str, url: &str, wanted: &str) {
    until_ok(&format!("{url} answers {wanted:?} to {caller}"), 10 * SECOND, async || {
        Some(call(caller, url).await).filter(|text| text != wanted).map_or(Ok(()), Err)
    })
    .await;
}

/// A namespace at `10.NUMBER.0.2` and `fdNUMBER::2`, and the prefix of its commands.
pub(crate) async fn neighbour(scratch: &Scratch, number: u8) -> (Process, String) {
    let process =
        Process::start(&format!("namespace-{number}"), &mut command("unshare --net sleep 600"), scratch.path());
    let id = process.id();
    let link = |path: String| fs::read_link(path).ok();
    until("the namespace exists", SECOND, async || {
        link(format!("/proc/{id}/ns/net")) != link("/proc/self/ns/net".into())
    })
    .await;
    let there = format!("nsenter --net=/proc/{id}/ns/net");
    sh(&format!("ip link add to{number} type veth peer name own netns {id}"));
    for (prefix, device, host) in [("", format!("to{number}"), 1), (there.as_str(), "own".to_owned(), 2)] {
        sh(&format!("{prefix} ip addr add 10.{number}.0.{host}/24 dev {device}"));
        sh(&format!("{prefix} ip addr add fd{number}::{host}/64 dev {device} nodad"));
        sh(&format!("{prefix} ip link set {device} up"));
    }
    sh(&format!("{there} ip link set lo up"));
    (process, there)
}

impl Machine {
    async fn start(proxy: &str) -> Self {
        let scratch = Scratch::new();
        let dir = scratch.path().to_owned();
        let path = |name: &str| dir.join(name).display().to_string();
        fs::write(path("resolv.conf"), "nameserver 127.0.0.53\n").unwrap();
        sh(&format!("mount --bind {} /etc/resolv.conf", path("resolv.conf")));
        let issued = rcgen::generate_simple_self_signed(["blog".into()]).unwrap();
        fs::write(path("pem"), issued.cert.pem() + &issued.signing_key.serialize_pem()).unwrap();
        fs::write(path("app.py"), APPLICATION).unwrap();
        sh(&format!("chmod a+rX {} {} {} {}", path(""), path("pem"), path("app.py"), path("resolv.conf")));

        let (first, container) = neighbour(&scratch, 78).await;
        let (second, stranger) = neighbour(&scratch, 79).await;
        let owners = json!({ "proxy": proxy, "proxy_user": "2000", "agent_user": "root", "service": {
            "db": { "users": ["2001"] }, "api": { "users": ["2002"] }, "blog": { "users": ["2003"] }, "local": { "users": ["2004"] },
            "second": { "users": ["2005"] },
            "cache": { "netns": format!("/proc/{}/ns/net", first.id()) },
        } });
        fs::write(path("owners.json"), owners.to_string()).unwrap();
        sh("ip addr add 10.78.0.3/24 dev to78");
        let mut processes = vec![first, second];
        let with_tls = format!(":: 8443 {}", path("pem"));
        for (number, (user, address)) in [
            (DB, ":: 5432"),
            (API, "10.78.0.1 8080"),
            (BLOG, &with_tls),
            (&container, ":: 6379"),
            (NOBODY, "127.0.0.1 7000"),
            (NOBODY, ":: 9100"),
            (API, "10.78.0.3 8080"),
        ]
        .into_iter()
        .enumerate()
        {
            let line = format!("{user} /usr/bin/python3 {} {address}", path("app.py"));
            processes.push(Process::start(&format!("application-{number}"), &mut command(&line), &dir));
        }

        let settings = "transparent_sidecars = true advertise_addr = \"10.78.0.1\" advertise_addr_ipv6 = \"fd78::1\"";
        let agent =
            Agent::dev_with(&scratch, &["--hcl", settings, "--hcl", "dns_config { enable_truncate = true }"]).await;
        agent.write_config(&json!({ "Kind": "mesh", "AllowEnablingPermissiveMutualTLS": true })).await;
        agent.write_config(&json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http" })).await;
        set_defaults(&agent, "permissive", &json!({})).await;
        let upstream = json!({ "Upstreams": [{ "DestinationName": "cache", "LocalBindPort": 5000 }] });
        for (name, address, port, proxy) in [
            ("db", "", 5432, upstream),
            ("api", "", 8080, json!({})),
            ("second", "10.78.0.3", 8080, json!({})),
            ("blog", "", 8443, json!({})),
            ("local", "", 7000, json!({})),
            ("cache", "10.78.0.2", 6379, json!({})),
        ] {
            let sidecar = json!({ "Proxy": proxy, "Checks": [{ "TTL": "1h", "Status": "passing" }] });
            agent.register(&json!({ "Name": name, "Address": address, "Port": port, "Connect": { "SidecarService": sidecar } })).await;
        }
        let unit = Unit::start(&dir, &agent, proxy);
        let machine = Self { container, stranger, dir, unit, agent, _processes: processes, _scratch: scratch };
        until("all services are in the mesh", 10 * SECOND, async || {
            machine.status().await.matches("in the mesh").count() == 6
        })
        .await;
        machine
    }

    async fn status(&self) -> String {
        run(&["transparent", "status", "--state-dir", &self.dir.join("state").display().to_string()]).await.stdout
    }

    async fn until_printed(&self, line: &str, texts: &[&str]) {
        until_ok(&format!("weft {line} prints {texts:?}"), 10 * SECOND, async || {
            let printed =
                run(&Vec::from_iter(line.split(' ').chain(["--http-addr", &self.agent.address()]))).await.stdout;
            if texts.iter().all(|text| printed.contains(text)) { Ok(()) } else { Err(printed) }
        })
        .await;
    }

    async fn strangers_go_on_until_the_mode_is_strict(&self) {
        let calls =
            [("10.79.0.1:5432", "10.79.0.2"), ("[fd79::1]:5432", "fd79::2"), ("https://10.79.0.1:8443", "10.79.0.2")];
        for (url, address) in calls {
            until_answered(&self.stranger, url, address).await;
        }
        assert_eq!(call(&self.stranger, "10.79.0.1:7000").await, "", "it listens on 127.0.0.1 only");
        self.until_printed("edges --plain", &["10.79.0.2", "fd79::2", "10.79.0.1:5432", "blog", "may be missing"])
            .await;
        until("all sidecars have reported for the window", 20 * SECOND, async || {
            self.agent.get("/v1/weft/plain-callers?window=10s").await["NotKnown"] == json!([])
        })
        .await;
        let strict = json!({ "Kind": "proxy-defaults", "Name": "global", "MutualTLSMode": "strict" });
        let write = json!([{ "Config": { "Verb": "set", "Entry": strict } }]).to_string();
        let started: Value =
            serde_json::from_str(&self.agent.send("PUT", "/v1/txn?trial=1m", write).await.text()).unwrap();
        assert_eq!(started["Reasons"][0], "it takes 65s to see all open connections without TLS", "{started}");
        let trial = format!("/v1/weft/trial/{}", started["ID"]);
        until("the trial sees the stranger", 10 * SECOND, async || {
            call(&self.stranger, calls[0].0).await;
            self.agent.get(&trial).await["Result"] == "exceeded"
        })
        .await;
        self.agent.send("DELETE", &trial, String::new()).await;
        set_defaults(&self.agent, "strict", &json!({})).await;
        for (url, _) in calls {
            until_answered(&self.stranger, url, "").await;
        }
    }

    async fn applications_see_their_callers(&self) {
        for host in ["10.78.0.1", "db.service.consul -4", "db.virtual.consul"] {
            let (host, flag) = host.split_once(' ').unwrap_or((host, ""));
            until_answered(&self.container, &format!("{host}:5432 {flag}"), "10.78.0.2").await;
        }
        until_answered(&self.container, "[fd78::1]:5432", "fd78::2").await;
        until_answered(&self.container, "https://10.78.0.1:8443", "10.78.0.2").await;
        // One connection to the application must not serve two callers.
        for _ in 0..2 {
            until_answered(&self.container, "10.78.0.1:8080", "10.78.0.2").await;
            until_answered(DB, "10.78.0.1:8080", "10.78.0.1").await;
        }
        until_ok("the requests to the instance are counted", 10 * SECOND, async || {
            let edges = self.agent.get("/v1/weft/edges?from=cache&to=api").await;
            if edges["Edges"][0]["Requests"].as_u64() >= Some(2) { Ok(()) } else { Err(edges.to_string()) }
        })
        .await;
    }

    async fn a_network_passes_strict_mode(&self) {
        let sources = json!([{ "Network": "10.79.0.0/24", "Port": 8443 }, { "Network": "fd79::2" }]);
        for service in ["db", "blog"] {
            self.agent
                .write_config(&json!({ "Kind": "network-intentions", "Name": service, "Sources": sources }))
                .await;
        }
        until_answered(&self.stranger, "https://10.79.0.1:8443", "10.79.0.2").await;
        until_answered(&self.stranger, "[fd79::1]:5432", "fd79::2").await;
        assert_eq!(call(&self.stranger, "10.79.0.1:5432").await, "");

        for service in ["db", "blog"] {
            self.agent.delete(&format!("/v1/config/network-intentions/{service}")).await;
        }
        until_answered(&self.stranger, "[fd79::1]:5432", "").await;
    }

    async fn a_floating_address_joins_the_mesh(&self) {
        // A crashed machine still claims the second address, and its sidecar had another port.
        let proxy = json!({ "DestinationServiceName": "db", "LocalServicePort": 5432, "Mode": "transparent" });
        let crashed = json!({
            "Node": "0-crashed", "Address": "10.78.0.99", "TaggedAddresses": { "weft_machine_0": "10.78.0.51" },
            "Service": { "Kind": "connect-proxy", "Service": "db-sidecar-proxy", "Port": 21999, "Proxy": proxy },
        });
        self.agent.put("/v1/catalog/register", &crashed).await;

        sh("ip addr add 10.78.0.50/24 dev to78");
        sh("ip addr add 10.78.0.51/24 dev to78");
        for url in ["10.78.0.50:5432", "10.78.0.51:5432"] {
            until_answered(&self.container, url, "10.78.0.2").await;
            until("a service of the same machine gets in", 10 * SECOND, async || !call(API, url).await.is_empty())
                .await;
        }
        self.agent.put("/v1/catalog/deregister", &json!({ "Node": "0-crashed" })).await;
    }

    async fn a_bound_source_address_is_kept(&self) {
        sh(&format!("{} ip addr add 10.78.0.60/24 dev own", self.container));
        // TCP and HTTP to instances, a virtual address, and a port outside the mesh.
        for url in ["10.78.0.1:5432", "10.78.0.1:8080", "db.virtual.consul:5432", "10.78.0.1:9100"] {
            until_answered(&self.container, &format!("{url} --interface 10.78.0.60"), "10.78.0.60").await;
            assert_eq!(call(&self.container, url).await, "10.78.0.2", "{url}");
        }
    }

    async fn each_owner_has_its_own_identity(&self) {
        for (caller, url) in
            [(DB, "10.78.0.2:6379"), (BLOG, "10.78.0.2:6379"), (DB, "127.0.0.1:5000"), (BLOG, "10.78.0.1:5432")]
        {
            until_answered(caller, url, "10.78.0.1").await;
        }
        self.agent.intend("blog", "*", "deny").await;
        for url in [
            "10.78.0.2:6379",
            "cache.virtual.consul",
            "10.78.0.1:5432",
            "10.79.0.1:5432",
            "[fd78::1]:5432",
            "[fd78::2]:6379",
        ] {
            until_answered(BLOG, url, "").await;
        }
        for (caller, url) in [
            (BLOG, "127.0.0.1:5000"),
            (NOBODY, "127.0.0.1:5000"),
            (NOBODY, "10.78.0.2:6379"),
            (NOBODY, "cache.virtual.consul"),
        ] {
            assert_eq!(call(caller, url).await, "", "{caller} {url}");
        }
        assert_eq!(call(DB, "10.78.0.2:6379").await, "10.78.0.1");
        until_answered(API, "[fd78::1]:5432", "fd78::1").await;
        // A proxy with all destinations also refuses the calls to the instances of a denied service.
        set_defaults(&self.agent, "strict", &json!({ "transparent_destinations": "all" })).await;
        until("the proxy of blog has all destinations", 10 * SECOND, async || {
            let line =
                ["proxy", "config", "blog-sidecar-proxy", "--format", "json", "--http-addr", &self.agent.address()];
            let config = run(&line).await.stdout;
            config.contains("outbound_listener") && !config.contains("destination/")
        })
        .await;
        assert_eq!(call(BLOG, "10.78.0.1:5432").await, "");
        until_answered(API, "10.78.0.1:5432", "10.78.0.1").await;

        // Without direct calls, the sidecar passes the call on in plaintext, which a strict service refuses.
        for (direct_calls, answer) in [(false, ""), (true, "10.78.0.1")] {
            let patch = json!({ "Set": [["/Proxy/Config/direct_calls", direct_calls]] });
            let patched = self.agent.send("PUT", "/v1/agent/service/patch/db-sidecar-proxy", patch.to_string()).await;
            assert_eq!(patched.status, 200);
            until_answered(API, "10.78.0.1:5432", answer).await;
        }

        set_defaults(&self.agent, "strict", &json!({})).await;
        assert_eq!(call(NOBODY, "127.0.0.1:5432").await, "127.0.0.1");
    }

    async fn a_sidecar_reaches_only_its_own_application(&self) {
        until_answered(&self.container, "10.78.0.3:8080", "10.78.0.2 second").await;
        set_defaults(&self.agent, "permissive", &json!({})).await;
        let port = &self.agent.get("/v1/agent/service/api-sidecar-proxy").await["Port"];
        until_answered(NOBODY, &format!("10.78.0.1:{port}"), "10.78.0.1").await;
        assert_eq!(call(NOBODY, &format!("10.78.0.3:{port}")).await, "");
        set_defaults(&self.agent, "strict", &json!({})).await;
        let listening = output("ss -Hltn src 127.0.0.7".to_owned()).await;
        let ready = format!("{}/ready", listening.split_whitespace().nth(3).unwrap());
        assert_eq!([call("env", &ready).await, call(DB, &ready).await], ["LIVE", ""]);
    }

    async fn settings_close_further_ways(&self) {
        // The container's proxy may still be applying the configuration of the previous step.
        until_answered(&self.container, "10.78.0.1:5432", "10.78.0.2").await;

        let file = self.dir.join("owners.json");
        let former: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        let set = |settings: Value| {
            let mut all = former.clone();
            all.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
            fs::write(&file, all.to_string()).unwrap();
        };
        let ways = [
            (self.stranger.as_str(), "10.79.0.1:9100", "10.79.0.2"),
            (&self.stranger, "[fd79::1]:9100", "fd79::2"),
            (BLOG, "127.0.0.1:5432", "127.0.0.1"),
            (BLOG, "[::1]:5432", "::1"),
            (DB, "10.78.0.2:6379", "10.78.0.1"),
        ];
        set(json!({ "other_ports": "closed", "loopback": "closed", "excluded_networks": ["10.78.0.2/32"] }));
        for (caller, url, _) in ways {
            until_answered(caller, url, "").await;
        }
        assert_eq!(call(&self.container, "10.78.0.1:5432").await, "10.78.0.2");
        assert_eq!(call(DB, "127.0.0.1:5432").await, "127.0.0.1");
        set(json!({ "other_ports": "closed", "open_ports": [9100] }));
        for (caller, url, address) in ways {
            until_answered(caller, url, address).await;
        }
        set(json!({}));
    }

    async fn a_truncated_answer_is_completed(&self) {
        for host in 1..=40 {
            self.agent
                .register(
                    &json!({ "Name": "many", "ID": format!("many-{host}"), "Address": format!("127.0.8.{host}") }),
                )
                .await;
        }
        let resolver = tokio::net::TcpListener::bind("127.0.0.53:53").await.unwrap();
        for (caller, flags) in
            [(DB, "+ignore"), (DB, "+noedns @fd79::2"), (&self.container, "+noedns @10.78.0.1"), (DB, "+noedns")]
        {
            let addresses = output(format!("{caller} dig +short {flags} many.service.consul")).await;
            assert_eq!(addresses.lines().count(), 40, "{flags}: {addresses}");
        }

        // Meanwhile, other names still reach the resolver.
        let asking = tokio::spawn(output(format!("{DB} dig +tcp +tries=1 example.com")));
        drop(tokio::time::timeout(60 * SECOND, resolver.accept()).await.unwrap());
        drop(resolver);
        asking.await.unwrap();
    }

    async fn flushed_rules_come_back(&self) {
        sh("nft flush ruleset");
        self.until_printed("lint", &["missing-rules"]).await;
        self.until_printed("proxies --detailed", &["weft has written them again"]).await;
        assert_eq!(call(&self.stranger, "10.79.0.1:5432").await, "");
        until_answered(&self.container, "10.78.0.1:5432", "10.78.0.2").await;
    }

    async fn the_machine_starts_without_its_agent(&mut self) {
        self.agent.kill();
        self.unit.0.signal("TERM");
        self.unit.0.exit().await;
        assert!(self.status().await.contains("does not run"));
        sh("nft flush ruleset");
        sh(&format!("{} nft flush ruleset", self.container));
        self.unit.0.restart();
        until_answered(&self.container, "db.virtual.consul:5432", "10.78.0.2").await;
        assert_eq!(call(&self.stranger, "10.79.0.1:5432").await, "");
        assert_eq!(call(BLOG, "10.78.0.2:6379").await, "");
    }
}

async fn set_defaults(agent: &Agent, mode: &str, config: &Value) {
    let mut entry = json!({ "Kind": "proxy-defaults", "Name": "global", "MutualTLSMode": mode, "Config": config });
    entry["Config"]["report_interval_ms"] = 1000.into();
    agent.write_config(&entry).await;
}

async fn other_names_go_to_their_former_server() {
    let server = UdpSocket::bind("127.0.0.53:53").await.unwrap();
    let asking = tokio::spawn(output(format!("{DB} dig +tries=1 +time=1 db.consul.example.com")));
    let mut query = [0; 512];
    let length = tokio::time::timeout(60 * SECOND, server.recv(&mut query)).await.unwrap().unwrap();
    assert!(query[..length].windows(7).any(|part| part == b"example"));
    drop(server);
    asking.await.unwrap();
}

async fn all_steps(proxy: &str) -> Option<Machine> {
    in_own_network().then_some(())?;
    let machine = Machine::start(proxy).await;
    machine.strangers_go_on_until_the_mode_is_strict().await;
    machine.applications_see_their_callers().await;
    machine.a_network_passes_strict_mode().await;
    machine.a_floating_address_joins_the_mesh().await;
    other_names_go_to_their_former_server().await;
    machine.a_truncated_answer_is_completed().await;
    machine.a_sidecar_reaches_only_its_own_application().await;
    machine.each_owner_has_its_own_identity().await;
    machine.settings_close_further_ways().await;
    machine.flushed_rules_come_back().await;
    set_defaults(&machine.agent, "strict", &json!({ "local_proxy_protocol": "v1" })).await;
    until_answered(&machine.container, "10.78.0.1:5432", "PROXY TCP4 10.78.0.2").await;
    until_answered(&machine.container, "10.78.0.1:8080", "PROXY TCP4 10.78.0.2").await;
    set_defaults(&machine.agent, "strict", &json!({})).await;
    until_answered(&machine.container, "10.78.0.1:5432", "10.78.0.2").await;
    Some(machine)
}

#[tokio::test]
async fn a_machine_with_wefts_proxies() {
    if let Some(mut machine) = all_steps("weft").await {
        let line = format!("{BLOG} /usr/bin/python3 {} 10.78.0.1 7000", machine.dir.join("app.py").display());
        until_answered(&machine.container, "10.78.0.1:7000", "127.0.0.6").await;
        let _other_user = Process::start("other-user", &mut command(&line), &machine.dir);
        until_answered(NOBODY, "10.78.0.1:7000", "10.78.0.1").await;
        assert_eq!(call(&machine.container, "10.78.0.1:7000").await, "127.0.0.6");
        machine.until_printed("lint", &["undeclared-protocol"]).await;
        assert_eq!(call(NOBODY, "10.78.0.2:6379").await, "");
        machine
            .until_printed(
                "troubleshoot db cache --timeout 0s",
                &["from 10.78.0.1, the address of db, that had no identity"],
            )
            .await;
        machine.a_bound_source_address_is_kept().await;
        machine.the_machine_starts_without_its_agent().await;
    }
}

#[tokio::test]
async fn a_machine_with_envoys() {
    all_steps("envoy").await;
}
