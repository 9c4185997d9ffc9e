//! Changes of config entries under unfinished requests and open TCP connections, through sidecars and three kinds of
//! gateways. `changes.table` sets each field of each kind.

use std::collections::BTreeSet;

use bytes::Bytes;
use http_body_util::Full;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use weft_model::config_entry::KINDS;
use weft_model::decode::shape::{Asked, Tracer};
use weft_testkit::{
    Agent, Backend, BuiltInProxy, Line, Paths, Program, Protocol, ProxyKind, SECOND, Scratch, Sidecar, call_once,
    callee, caller, free_port, repository, until, until_ok,
};

/// The ports of `web`'s upstreams, of the API gateway and of the ingress gateway.
const HTTP: [&str; 3] = ["API", "EDGE_HTTP", "FRONT"];
const TCP: [&str; 3] = ["DB", "LEGACY", "EDGE_TCP"];

/// The rows of the table: a word, and a config entry.
fn table(scratch: &Scratch, ports: &[(&str, u16)]) -> Vec<(String, Value)> {
    let mut text = std::fs::read_to_string(repository().join("controlplane/tests/e2e/changes.table")).unwrap();
    for (name, port) in ports {
        text = text.replace(&format!("\"${name}\""), &port.to_string());
    }
    let own = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
    let file = scratch.path().join("own.pem");
    std::fs::write(&file, own.cert.pem() + &own.signing_key.serialize_pem()).unwrap();
    text = text.replace("$FILE", file.to_str().unwrap());
    for (name, pem) in [("$CERTIFICATE", own.cert.pem()), ("$KEY", own.signing_key.serialize_pem())] {
        text = text.replace(name, &pem.replace('\n', "\\n"));
    }
    let text = text.replace("\n ", " ");
    let rows = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' '));
    rows.map(|(word, entry)| (word.to_owned(), serde_json::from_str(entry).expect(entry))).collect()
}

/// An application that answers when it has the whole body.
async fn patient() -> Backend {
    Backend::answering(|_, _| http::Response::new(Full::<Bytes>::default())).await
}

/// Begins a request, and returns once the application has its head.
async fn begin(port: u16, application: &Backend) -> TcpStream {
    until("the service answers", 5 * SECOND, async || call_once(port).await.is_ok_and(|reply| reply.status == 200))
        .await;
    let seen = application.seen();
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream.write_all(b"POST / HTTP/1.1\r\nhost: api\r\ncontent-length: 2\r\n\r\na").await.unwrap();
    until("the request arrives", SECOND, async || application.seen() > seen).await;
    stream
}

async fn succeeds(mut request: TcpStream) -> bool {
    let mut status = [0; 12];
    request.write_all(b"b").await.is_ok() && request.read_exact(&mut status).await.is_ok() && status.ends_with(b"200")
}

async fn open(port: u16) -> Line {
    let open = async || {
        let mut line = Line::open(port).await?;
        line.exchange("first").await.map(|_| line)
    };
    until_ok("the service answers", 5 * SECOND, open).await.0
}

/// Sends a write, waits until it has had its effect, and returns whether its answer announces closed connections.
async fn write(agent: &Agent, envoys: &[Sidecar], method: &str, path: &str, entry: &Value) -> bool {
    let reply = agent.send(method, &format!("{path}?enforced=60s"), entry.to_string()).await;
    assert_eq!(reply.status, 200, "{entry}: {}", reply.text());
    for envoy in envoys {
        let is_idle = async || envoy.sum_of_stats("^listener_manager.total_.*_(warming|draining)$").await == 0;
        until("replaced listeners are drained", 5 * SECOND, is_idle).await;
    }
    reply.headers.get_all("x-weft-notice").iter().any(|line| line.to_str().unwrap().contains("Envoy closes"))
}

async fn change_all(own: BuiltInProxy, gateways: ProxyKind, words: &[&str]) {
    let scratch = Scratch::new();
    let api = patient().await;
    let db = Backend::tcp("db").await;
    let agent = Agent::dev(&scratch).await;
    let ports =
        Vec::from_iter([&HTTP[..], &TCP, &["A", "B", "C"]].concat().into_iter().map(|name| (name, free_port())));
    let port = |name: &str| ports.iter().find(|(known, _)| *known == name).unwrap().1;
    let (base, changes): (Vec<_>, Vec<_>) = table(&scratch, &ports).into_iter().partition(|(word, _)| word == "base");
    for (_, entry) in &base {
        agent.write_config(entry).await;
    }
    let upstream = |name: &str| json!({ "DestinationName": name, "LocalBindPort": port(&name.to_uppercase()) });
    let web = caller("web", free_port(), &json!(["api", "db", "legacy"].map(upstream)));
    agent.register(&json!({ "Name": "legacy", "Port": db.port })).await;
    let mut proxies = Vec::new();
    for service in [callee("api", "api", api.port, free_port()), callee("db", "db", db.port, free_port()), web] {
        agent.register(&service).await;
        proxies.push(own.sidecar_for(&scratch, &agent, service["Name"].as_str().unwrap()).await);
    }
    for (kind, name) in [("api", "edge"), ("ingress", "front"), ("terminating", "out")] {
        proxies.push(gateways.gateway(&scratch, &agent, kind, name, free_port(), &[]).await);
    }
    let mut wrong = Vec::new();
    for (word, change) in changes.into_iter().filter(|(word, _)| words.contains(&word.as_str())) {
        let mut requests = Vec::new();
        let mut lines = Vec::new();
        let mut ended = Vec::new();
        for (http, tcp) in HTTP.into_iter().zip(TCP) {
            requests.push((http, begin(port(http), &api).await));
            lines.push((tcp, open(port(tcp)).await));
        }
        let key = |entry: &Value| ["Kind", "Name"].map(|field| entry[field].as_str().unwrap()).join("/");
        let former = base.iter().map(|(_, entry)| entry).find(|entry| key(entry) == key(&change));
        let mut entry = former.unwrap_or(&change).clone();
        entry.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        if own == BuiltInProxy::Both && entry["Kind"] == "proxy-defaults" {
            // All sidecars would listen on the same port, which only Envoys can share.
            entry.as_object_mut().unwrap().remove("Expose");
        }
        let is_announced = write(&agent, &proxies, "PUT", "/v1/config", &entry).await;
        for ((http, request), (tcp, mut line)) in requests.into_iter().zip(lines) {
            ended.extend((!succeeds(request).await).then_some(http));
            ended.extend(line.exchange("second").await.err().map(|_| tcp));
        }
        if [is_announced, !ended.is_empty()] != [word != "keeps"; 2] {
            wrong.push(format!("{word} {:.300}: announced: {is_announced}, ended: {ended:?}", change.to_string()));
        }
        match former {
            Some(former) => write(&agent, &proxies, "PUT", "/v1/config", former).await,
            None => write(&agent, &proxies, "DELETE", &format!("/v1/config/{}", key(&change)), &Value::Null).await,
        };
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn envoy_keeps_calls_unless_a_change_revokes() {
    change_all(BuiltInProxy::Neither, ProxyKind::Envoy, &["keeps", "revokes"]).await;
}

#[tokio::test]
#[ignore = "takes a minute: make nightly"]
async fn own_gateways_keep_calls() {
    for sidecars in [BuiltInProxy::Both, BuiltInProxy::Neither] {
        change_all(sidecars, ProxyKind::Own, &["keeps"]).await;
    }
}

#[tokio::test]
#[ignore = "takes a minute: make nightly"]
async fn a_write_announces_the_connections_that_envoy_closes() {
    change_all(BuiltInProxy::Neither, ProxyKind::Envoy, &["closes"]).await;
    change_all(BuiltInProxy::Both, ProxyKind::Envoy, &["keeps"]).await;
}

/// The fields below a path that none of the values has.
fn missing(tracer: Tracer, path: &[&'static str], values: &[&Value]) -> Vec<String> {
    let below = |step, values: Vec<&Value>| missing(tracer, &[path, &[step]].concat(), &values);
    match tracer(path).unwrap() {
        _ if values.is_empty() => vec![path.join(".").replace("..", ".")],
        Asked::Plain { .. } => Vec::new(),
        Asked::List => below("", values.iter().filter_map(|value| value.as_array()).flatten().collect()),
        Asked::Map => below("", values.iter().filter_map(|it| it.as_object()).flat_map(|map| map.values()).collect()),
        Asked::Fields(names) => {
            names.iter().flat_map(|name| below(name, values.iter().filter_map(|it| it.get(name)).collect())).collect()
        }
    }
}

#[test]
fn the_table_of_changes_sets_each_field() {
    let rows = table(&Scratch::new(), &[]);
    let mut lacking = BTreeSet::new();
    let exempt = rows.iter().filter(|(word, _)| word == "exempt").flat_map(|(_, ends)| ends.as_array().unwrap());
    for kind in KINDS {
        let changes = rows.iter().filter(|(word, entry)| word != "base" && entry["Kind"] == kind.name);
        let paths = missing(kind.kind.shape(), &[], &Vec::from_iter(changes.map(|(_, entry)| entry)));
        lacking.extend(paths.into_iter().map(|path| format!("{}.{path}", kind.name)));
    }
    lacking.retain(|path| !exempt.clone().any(|end| path.ends_with(end.as_str().unwrap())));
    assert!(lacking.is_empty(), "changes.table lacks {lacking:#?}");
}

#[tokio::test]
async fn envoy_finishes_its_requests_after_sigterm() {
    let paths = Paths::start().await;
    let application = patient().await;
    let mut path = paths.to(application.port, Protocol::Http, &[Program::Envoy, Program::Envoy]).await;
    paths
        .agent
        .write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "AccessLogs": { "Enabled": true } }))
        .await;
    let is_logged = async || call_once(path.port).await.is_ok() && path.callee.log().contains(r#""response_code":200"#);
    until("the access log has a line", 15 * SECOND, is_logged).await;
    let request = begin(path.port, &application).await;
    for sidecar in [&path.caller, &path.callee] {
        sidecar.process.signal("TERM");
        until("the public port is closed", SECOND, async || {
            sidecar.stat("listener_manager.listener_stopped").await > 0
        })
        .await;
    }
    assert!(succeeds(request).await);
    for sidecar in [&mut path.caller, &mut path.callee] {
        assert!(sidecar.process.exit().await.success());
        assert!(!sidecar.log().contains("still running"), "{}", sidecar.log());
    }
}

#[tokio::test]
async fn an_application_can_call_while_its_built_in_proxy_waits_for_a_connection_after_sigterm() {
    let paths = Paths::start().await;
    let application = patient().await;
    let mut path = paths.to(application.port, Protocol::Tcp, &[Program::Own(1), Program::Own(1)]).await;
    let request = begin(path.port, &application).await;
    path.caller.process.signal("TERM");
    until("the proxy ends", SECOND, async || path.caller.log().contains("shutting down")).await;
    call_once(path.port).await.unwrap();
    assert!(succeeds(request).await);
    assert!(path.caller.process.exit().await.success());
}
