//! The way to a deny of the hosts outside the mesh, on a transparent machine.
//!
//! ```text
//! machine, 10.79.0.1        outside, 10.79.0.2 to 10.79.0.5 and fd79::2
//! web, job                  one server, which answers with the address at which it was called
//! ```

use std::fs;

use serde_json::{Value, json};
use weft_testkit::{
    Agent, CLOSED, Host, Process, ProxyKind, SECOND, Scratch, Sidecar, free_port, in_own_network, run, until, until_ok,
};

use crate::transparent_machine::Unit;

/// HTTP at 80, TLS at 443, a greeting at 25, and an echo of UDP at 443.
const SERVER: &str = r#"
import socket, socketserver as s, ssl, sys, threading
class Handler(s.StreamRequestHandler):
    def handle(self):
        address, port = self.request.getsockname()[:2]
        text = address.removeprefix("::ffff:")
        if self.client_address[0].endswith("10.79.0.9"):
            text += " by the gateway"
        if port == 25:
            self.wfile.write(f"{text}\n".encode())
            return self.rfile.readline()
        while self.rfile.readline().strip():
            pass
        self.wfile.write(f"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {len(text)}\r\n\r\n{text}".encode())
s.TCPServer.address_family = socket.AF_INET6
for port in (25, 80, 443):
    server = s.ThreadingTCPServer(("::", port), Handler)
    if port == 443:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(sys.argv[1])
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    threading.Thread(target=server.serve_forever).start()
udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
udp.bind(("10.79.0.2", 443))
while True:
    udp.sendto(*udp.recvfrom(99))
"#;

/// Prints the greeting of a host, or the echo of a datagram. With `hold`, it then waits for the end of the connection.
/// `hello HOST TYPE` sends a ClientHello with another name and an extension of this type.
const CLIENT: &str = r#"
import contextlib, socket, sys
def received():
    if answer := own.recv(99):
        return answer
    raise ConnectionResetError
if sys.argv[1] == "udp":
    own = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    own.settimeout(5)
    own.sendto(b"echo", ("10.79.0.2", 443))
elif sys.argv[1] == "hello":
    sized = lambda width, data: len(data).to_bytes(width, "big") + data
    name = bytes(2) + sized(2, sized(2, bytes(1) + sized(2, b"provider.test")))
    extensions = sized(2, name + bytes.fromhex(sys.argv[3]) + sized(2, bytes(40)))
    hello = b"\1" + sized(3, b"\3\3" + bytes(33) + sized(2, b"\x13\1") + b"\1\0" + extensions)
    own = socket.create_connection((sys.argv[2], 443), 60)
    own.sendall(b"\x16\3\1" + sized(2, hello))
    received()
    sys.exit(print("answered"))
else:
    own = socket.create_connection((sys.argv[1], 25), 60)
print(received().decode(), flush=True)
with contextlib.suppress(ConnectionResetError):
    sys.argv[2:] and own.recv(1)
"#;

const HOSTS: &str = "127.0.0.1 localhost own.files.test
10.79.0.2 pay.test provider.test
10.79.0.3 a.files.test
10.79.0.4 mail.test
10.79.0.5 other.test
";

const WEB: Host = Host::OWN.as_user(2001);
const JOB: Host = Host::OWN.as_user(2002);

struct Machine {
    _unit: Unit,
    agent: Agent,
    _server: Process,
    scratch: Scratch,
}

impl Machine {
    async fn start(proxy: &str) -> Self {
        let scratch = Scratch::new();
        let path = |name: &str| scratch.path().join(name).display().to_string();
        let issued = rcgen::generate_simple_self_signed(["pay.test".into()]).unwrap();
        let owners = json!({ "proxy": proxy, "proxy_user": "2000", "agent_user": "root",
            "service": { "web": { "users": ["2001"] }, "job": { "users": ["2002"] } } });
        let pem = issued.cert.pem() + &issued.signing_key.serialize_pem();
        let files =
            [("pem", &*pem), ("server.py", SERVER), ("client.py", CLIENT), ("hosts", HOSTS), ("resolv.conf", "")];
        for (name, text) in files.into_iter().chain([("owners.json", &*owners.to_string())]) {
            fs::write(path(name), text).unwrap();
            Host::OWN.sh(&format!("chmod a+r {}", path(name)));
        }
        for name in ["hosts", "resolv.conf"] {
            Host::OWN.sh(&format!("mount --bind {} /etc/{name}", path(name)));
        }

        let outside = Host::OWN.neighbour(79);
        outside.sh("for host in 3 4 5; do ip addr add 10.79.0.$host/24 dev to79; done");
        let line = format!("/usr/bin/python3 {} {}", path("server.py"), path("pem"));
        let server = outside.start("server", &line, scratch.path());
        let settings = r#"transparent_sidecars = true advertise_addr = "10.79.0.1" advertise_addr_ipv6 = "fd79::1""#;
        let agent = Agent::dev_with(&scratch, &["--hcl", settings]).await;
        for (name, port) in [("web", 7001), ("job", 7002)] {
            agent.register(&json!({ "Name": name, "Port": port, "Connect": { "SidecarService": {} } })).await;
        }
        let machine = Self { _unit: Unit::start(scratch.path(), &agent, proxy), agent, _server: server, scratch };
        until_ok("the services are in the mesh", 10 * SECOND, async || {
            let status = run(&["transparent", "status", "--state-dir", &machine.path("state")]).await;
            if status.code == 0 && status.stdout.contains("job") { Ok(()) } else { Err(status.stdout) }
        })
        .await;
        WEB.until_curl("https://pay.test", "10.79.0.2").await;
        machine
    }

    fn path(&self, name: &str) -> String {
        self.scratch.path().join(name).display().to_string()
    }

    fn client_line(&self, arguments: &str) -> String {
        format!("/usr/bin/python3 {} {arguments}", self.path("client.py"))
    }

    /// Returns what [`CLIENT`] prints, or [`CLOSED`], or the message about any other failure.
    async fn client(&self, caller: Host, arguments: &str) -> String {
        match caller.run(&self.client_line(arguments)).await {
            Ok(printed) => printed.trim().to_owned(),
            Err(printed) if printed.contains("\nConnectionResetError") => CLOSED.to_owned(),
            Err(printed) => printed,
        }
    }

    /// Runs a command, which has to end with this code.
    async fn weft(&self, line: &str, code: i32) -> String {
        let ended = run(&Vec::from_iter(line.split(' ').chain(["--http-addr", &self.agent.address()]))).await;
        assert_eq!(ended.code, code, "{line}: {}{}", ended.stdout, ended.stderr);
        ended.stdout
    }

    /// Waits for the row of a caller and a host, with this rule.
    async fn until_listed(&self, from: &str, host: &str, rule: &str) -> Value {
        let what = format!("{from} calls {host} by {rule}");
        let listed = until_ok(&what, 10 * SECOND, async || {
            let answer = self.agent.get(&format!("/v1/weft/outside?from={from}")).await;
            let row = answer["Calls"].as_array().unwrap().iter().find(|row| row["Host"] == host && row["Rule"] == rule);
            row.cloned().ok_or_else(|| answer.to_string())
        });
        listed.await.0
    }

    async fn destination(&self, name: &str, addresses: &[&str], ports: &[u16]) {
        let destination = json!({ "Addresses": addresses, "Ports": ports, "Direct": true });
        self.agent.write_config(&json!({ "Kind": "service-defaults", "Name": name, "Destination": destination })).await;
        self.weft(&format!("intention create web {name}"), 0).await;
        self.weft(&format!("intention create --deny * {name} --wait"), 0).await;
    }

    /// The steps of the manual. The proxies have not reported for a minute yet, so a trial can only fail.
    async fn observed_hosts_lead_to_a_deny(&self, host: &str) {
        assert_eq!(WEB.curl("http://[fd79::2]").await, "fd79::2");
        assert_eq!(self.client(WEB, "udp").await, "echo");
        assert_eq!(self.until_listed("web", host, "Outside = allow").await["Refused"], 0);
        self.until_listed("web", "fd79::2", "Outside = allow").await;
        let tried = self.weft("operator policy set-outside deny --trial 1s --min-requests 1", 2).await;
        assert!(tried.contains(&format!("web -> {host}:443")) && tried.contains("web -> [fd79::2]:80"), "{tried}");
        self.weft(&format!("intention suggest --outside --out {}", self.path("outside")), 0).await;
        let plan = self.weft(&format!("apply -f {} --wait", self.path("outside")), 0).await;
        assert!(!plan.contains("Envoy cannot"), "only the built-in proxy has reported names: {plan}");
        let tried = self.weft("operator policy set-outside deny --trial 1s --min-requests 1", 2).await;
        assert!(tried.contains("0 more would be refused") && tried.contains("not known"), "{tried}");

        self.weft("operator policy set-outside deny --service web --wait", 0).await;
        assert_eq!(WEB.curl("https://pay.test").await, "10.79.0.2");
        assert_eq!(WEB.curl("http://[fd79::2]").await, "fd79::2");
        WEB.until_curl("http://other.test", CLOSED).await;
        assert_eq!([JOB.curl("https://[fd79::2]").await, WEB.curl("https://[fd79::2]").await], ["fd79::2", CLOSED]);
        assert_eq!([JOB.curl("http://other.test").await, JOB.curl("https://pay.test").await], ["10.79.0.5", CLOSED]);
        until_ok("UDP is refused", 10 * SECOND, async || {
            let result = self.client(WEB, "udp").await;
            if result.contains("PermissionError") { Ok(()) } else { Err(result) }
        })
        .await;
        assert_eq!(self.client(JOB, "udp").await, "echo");
        self.weft("operator policy set-outside deny --wait", 0).await;
        JOB.until_curl("http://other.test", CLOSED).await;
        assert!(self.weft("explain web http://other.test", 2).await.contains("refused by Outside = deny"));
        assert!(self.weft(&format!("explain web {host}:443"), 0).await.contains("web => outside-"));
        self.weft(&format!("explain job {host}:443"), 2).await;
    }

    /// Gives `web` a wildcard and a network behind a gateway, whose calls come from 10.79.0.9.
    async fn gateway(&self, kind: ProxyKind) -> Sidecar {
        Host::OWN.sh("ip addr add 10.79.0.9/24 dev to79");
        Host::OWN.sh("ip route add 10.79.0.0/24 dev to79 src 10.79.0.9 table 79");
        Host::OWN.sh("ip rule add uidrange 0-0 to 10.79.0.0/24 table 79");
        let destination = json!({ "Addresses": ["*.files.test", "10.79.0.4/31"], "Ports": [25, 80, 443] });
        for entry in [
            json!({ "Kind": "service-defaults", "Name": "far", "Destination": destination }),
            json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "far" }] }),
        ] {
            self.agent.write_config(&entry).await;
        }
        let gateway = kind.gateway(&self.scratch, &self.agent, "terminating", "out", free_port(), &[]).await;
        self.weft("intention create web far", 0).await;
        self.weft("intention create --deny * far", 0).await;
        self.weft("operator policy set-outside deny --wait", 0).await;
        gateway
    }

    /// Gives `far` a host whose server speaks first, and denies it to `job` while all other hosts are allowed.
    async fn host_behind_the_gateway(&self) {
        // The second destination has the address of the host with another port.
        for (name, address, ports) in [("far", "mail.test", &[25, 443][..]), ("ssh", "10.79.0.4", &[22])] {
            let destination = json!({ "Addresses": [address], "Ports": ports });
            self.agent
                .write_config(&json!({ "Kind": "service-defaults", "Name": name, "Destination": destination }))
                .await;
        }
        self.weft("operator policy set-outside allow --wait", 0).await;
        WEB.until_curl("https://mail.test", "10.79.0.4 by the gateway").await;
        JOB.until_curl("https://other.test", "10.79.0.5").await;
        assert_eq!(JOB.curl("https://mail.test").await, CLOSED);
    }

    /// An open connection ends with the intention that has allowed it.
    async fn a_deny_closes_connections(&self, destination: &str) {
        let mut held = WEB.start("held", &self.client_line("mail.test hold"), self.scratch.path());
        until("the greeting arrives", 5 * SECOND, async || held.log().contains("10.79.0.4")).await;
        self.weft(&format!("intention create --deny --replace web {destination} --wait"), 0).await;
        tokio::time::timeout(20 * SECOND, held.exit()).await.unwrap();
        assert_eq!(self.client(WEB, "mail.test").await, CLOSED);
    }
}

#[tokio::test]
async fn wefts_proxy_reaches_only_allowed_hosts() {
    if !in_own_network() {
        return;
    }
    let mut machine = Machine::start("weft").await;
    machine.observed_hosts_lead_to_a_deny("pay.test").await;
    assert!(machine.until_listed("web", "other.test", "Outside = deny").await["Refused"].as_u64() > Some(0));
    assert!(machine.weft("edges --outside --from job", 2).await.contains("(denied) * => outside-pay-test-443"));

    machine.destination("files", &["*.files.test"], &[80, 443]).await;
    machine.destination("mail", &["mail.test"], &[25]).await;
    for (url, answer) in [
        ("https://a.files.test", "10.79.0.3"),
        ("http://a.files.test", "10.79.0.3"),
        ("https://pay.test --resolve pay.test:443:10.79.0.5", "10.79.0.2"),
        ("https://a.files.test --resolve a.files.test:443:10.79.0.2", "10.79.0.3"),
        ("http://other.test -H host:a.files.test", "10.79.0.3"),
        ("https://other.test --resolve other.test:443:10.79.0.2", CLOSED),
        ("https://unknown.files.test --resolve unknown.files.test:443:10.79.0.5", CLOSED),
        ("https://own.files.test --resolve own.files.test:443:10.79.0.5", CLOSED),
        ("http://10.79.0.3", CLOSED),
    ] {
        assert_eq!(WEB.curl(url).await, answer, "{url}");
    }
    for (caller, host, greeting) in
        [(WEB, "mail.test", "10.79.0.4"), (WEB, "other.test", CLOSED), (JOB, "mail.test", CLOSED)]
    {
        assert_eq!(machine.client(caller, host).await, greeting, "{host}");
    }
    // ECH, which is the extension fe0d, opens no other host at the address of an allowed one.
    assert_eq!(machine.client(WEB, "hello pay.test fe0d").await, CLOSED);
    machine.destination("provider", &["provider.test"], &[443]).await;
    assert_eq!(machine.client(WEB, "hello pay.test fe0d").await, "answered");
    machine.weft("config delete --kind service-defaults --name provider", 0).await;
    machine.until_listed("web", "mail.test", "web => mail").await;
    machine.weft("intention create --for 1h job files --wait", 0).await;
    assert_eq!(JOB.curl("https://a.files.test").await, "10.79.0.3");
    machine.a_deny_closes_connections("mail").await;

    for target in ["", " --service web"] {
        machine.weft(&format!("operator policy set-outside allow --wait{target}"), 0).await;
    }
    assert_eq!(machine.client(WEB, "other.test").await, "10.79.0.5");
    assert_eq!(machine.client(WEB, "mail.test").await, CLOSED);
    assert_eq!(JOB.curl("https://other.test").await, "10.79.0.5");
    assert_eq!(JOB.curl("https://other.test --resolve other.test:443:10.79.0.2").await, CLOSED);
    for (hello, wanted) in [("pay.test fe0d", CLOSED), ("pay.test 0015", "answered"), ("other.test fe0d", "answered")] {
        assert_eq!(machine.client(JOB, &format!("hello {hello}")).await, wanted, "{hello}");
    }

    machine.weft("intention create --for 4s job mail --wait", 0).await;
    machine.agent.kill();
    assert_eq!(machine.client(JOB, "mail.test hold").await, "10.79.0.4");
    assert_eq!(machine.client(JOB, "mail.test").await, CLOSED);
}

#[tokio::test]
async fn a_gateway_resolves_wildcards_and_reaches_networks() {
    if !in_own_network() {
        return;
    }
    let machine = Machine::start("weft").await;
    let _gateway = machine.gateway(ProxyKind::Own).await;
    WEB.until_curl("https://a.files.test", "10.79.0.3 by the gateway").await;
    for (caller, url, answer) in [
        (WEB, "https://a.files.test --resolve a.files.test:443:10.79.0.2", "10.79.0.3 by the gateway"),
        (WEB, "http://other.test", "10.79.0.5 by the gateway"),
        (WEB, "https://own.files.test --resolve own.files.test:443:10.79.0.2", CLOSED),
        (WEB, "https://unknown.files.test --resolve unknown.files.test:443:10.79.0.2", CLOSED),
        (WEB, "https://pay.test", CLOSED),
        (JOB, "https://a.files.test", CLOSED),
        (JOB, "http://other.test", CLOSED),
    ] {
        assert_eq!(caller.curl(url).await, answer, "{url}");
    }
    machine.until_listed("web", "a.files.test", "web => far").await;
    machine.weft("explain web https://b.files.test", 0).await;
    until("the calls count for the destination", 10 * SECOND, async || {
        machine.agent.get("/v1/weft/edges?to=far").await["Edges"][0]["From"] == "web"
    })
    .await;
    until_ok("troubleshoot sees the calls", 20 * SECOND, async || {
        WEB.curl("https://a.files.test").await;
        let printed = run(&["troubleshoot", "web", "far", "--http-addr", &machine.agent.address()]).await.stdout;
        if printed.contains("has answered the last calls") { Ok(()) } else { Err(printed) }
    })
    .await;
    machine.destination("closer", &["a.files.test"], &[80]).await;
    assert_eq!(WEB.curl("http://a.files.test").await, "10.79.0.3");
    machine.a_deny_closes_connections("far").await;
    assert!(machine.weft("edges --outside --from out", 0).await.lines().all(|line| !line.starts_with("out ")));
}

#[tokio::test]
async fn envoy_reaches_only_allowed_networks() {
    if !in_own_network() {
        return;
    }
    let machine = Machine::start("envoy").await;
    machine.observed_hosts_lead_to_a_deny("10.79.0.2").await;
    assert!(machine.until_listed("web", "10.79.0.5", "Outside = deny").await["Refused"].as_u64() > Some(0));
    machine.destination("files", &["*.files.test"], &[443]).await;
    machine.destination("mail", &["10.79.0.4/31"], &[25, 80]).await;
    assert_eq!([WEB.curl("https://a.files.test").await, WEB.curl("http://other.test").await], [CLOSED, "10.79.0.5"]);
    assert_eq!(JOB.curl("http://other.test").await, CLOSED);
    machine.a_deny_closes_connections("mail").await;
    machine.weft("operator policy set-outside allow --wait", 0).await;
    assert_eq!([JOB.curl("https://other.test").await, JOB.curl("http://a.files.test").await], [CLOSED, "10.79.0.3"]);
    let _gateway = machine.gateway(ProxyKind::Own).await;
    assert_eq!([WEB.curl("https://a.files.test").await, WEB.curl("https://other.test").await], [CLOSED, CLOSED]);
    assert!(machine.weft("explain web https://10.79.0.5", 2).await.contains("refused by Envoy"));
}

#[tokio::test]
async fn wefts_proxy_recognizes_a_host_behind_a_gateway_by_its_address() {
    if !in_own_network() {
        return;
    }
    let machine = Machine::start("weft").await;
    let _gateway = machine.gateway(ProxyKind::Own).await;
    machine.host_behind_the_gateway().await;

    for url in ["https://10.79.0.4", "https://other.test --resolve other.test:443:10.79.0.4"] {
        assert_eq!([WEB.curl(url).await, JOB.curl(url).await], ["10.79.0.4 by the gateway", CLOSED], "{url}");
    }
    let greeting = |caller, host| machine.client(caller, host);
    let greetings = tokio::join!(greeting(WEB, "mail.test"), greeting(JOB, "mail.test"), greeting(JOB, "other.test"));
    assert_eq!(<[String; 3]>::from(greetings), ["10.79.0.4 by the gateway", CLOSED, "10.79.0.5"]);
    assert!(machine.weft("explain job far", 2).await.starts_with("refused"));

    machine.weft("operator policy set-outside deny --wait", 0).await;
    machine.a_deny_closes_connections("far").await;
}

#[tokio::test]
async fn a_connection_that_envoy_does_not_recognize_is_not_called_refused() {
    if !in_own_network() {
        return;
    }
    let machine = Machine::start("envoy").await;
    let _gateway = machine.gateway(ProxyKind::Own).await;
    machine.host_behind_the_gateway().await;

    assert_eq!(machine.client(JOB, "mail.test").await, "10.79.0.4");
    for to in ["far", "mail.test:25"] {
        let printed = machine.weft(&format!("explain job {to}"), 2).await;
        assert!(
            printed.starts_with("not known") && !printed.contains("refused") && !printed.contains("in force"),
            "{printed}"
        );
    }
    assert!(machine.weft("explain web far", 0).await.contains("only in TLS connections with this server name"));
    assert_eq!(machine.agent.get("/v1/weft/prove?from=job&to=far").await["Proofs"][0]["Result"], "unknown");

    machine.weft("operator policy set-outside deny --wait", 0).await;
    assert_eq!(machine.client(JOB, "mail.test").await, CLOSED);
    assert!(machine.weft("explain job far", 2).await.starts_with("refused"));
    assert_eq!(machine.agent.get("/v1/weft/prove?from=job&to=far").await["Proofs"][0]["Result"], "holds");
}
