//! Real requests that are refused because of a field, for the rows of `mesh/mesh/src/restrictions/fields.table` that no other
//! test covers. Each test shares its agent and proxies among many fields.

mod ext_authz;
mod gateways;
mod key_rotation;
mod limits;
mod providers;
mod unenforceable;

use std::net::TcpListener;

use futures::future::select_all;
use serde_json::{Value, json};
use tokio::time::timeout;
use weft_testkit::{Agent, Http1, Line, Reply, SECOND, callee, closing_tcp, free_port, until_ok};

pub(crate) use ext_authz::decide;

/// How long a request may take before it is sent again. All default timeouts of proxies are longer.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(2);

async fn get(port: u16, path: &str, headers: &[(&str, &str)]) -> Result<Reply, String> {
    timeout(PATIENCE, Http1::to(port).send("GET", path, headers)).await.map_err(|_| "no response".to_owned())?
}

/// Waits until the response to a request has this status, and returns it.
pub(crate) async fn expect(port: u16, path: &str, headers: &[(&str, &str)], status: u16) -> Reply {
    expect_text(port, path, headers, (status, "")).await
}

/// Waits until the response to a request has this status and contains this text, and returns it.
async fn expect_text(port: u16, path: &str, headers: &[(&str, &str)], (status, text): (u16, &str)) -> Reply {
    let probe = async || match get(port, path, headers).await? {
        reply if reply.status == status && reply.text().contains(text) => Ok(reply),
        other => Err(format!("{other:?}")),
    };
    until_ok(&format!("port {port} answers {path} with {status} {text}"), 5 * SECOND, probe).await.0
}

/// Waits until a circuit breaker refuses one of several requests that never end.
async fn expect_overflow(what: &str, port: u16) {
    until_ok(&format!("{what} refuses a request"), 5 * SECOND, async || {
        let reply = select_all((0..8).map(|_| Box::pin(get(port, "/hang", &[])))).await.0?;
        if reply.status == 503 && reply.text().contains("overflow") { Ok(()) } else { Err(format!("{reply:?}")) }
    })
    .await;
}

/// Waits until a second TCP connection is closed while the first one works.
async fn expect_one_connection(what: &str, port: u16) {
    until_ok(&format!("{what} allows one connection"), 5 * SECOND, async || {
        let mut first = Line::open(port).await?;
        first.exchange("first").await?;
        timeout(PATIENCE, closing_tcp(port)).await.map_err(|_| "the second connection waits")??;
        first.exchange("first").await
    })
    .await;
}

/// Waits until a notice of a connected proxy contains this text.
async fn expect_notice(agent: &Agent, text: &str) {
    until_ok(text, 5 * SECOND, async || {
        let proxies = agent.get("/v1/weft/proxies").await.to_string();
        if proxies.contains(text) { Ok(()) } else { Err(proxies) }
    })
    .await;
}

/// A config entry with these further fields.
fn entry(kind: &str, name: &str, mut fields: Value) -> Value {
    (fields["Kind"], fields["Name"]) = (kind.into(), name.into());
    fields
}

async fn write_all(agent: &Agent, entries: impl IntoIterator<Item = Value>) {
    for entry in entries {
        agent.write_config(&entry).await;
    }
}

fn defaults(name: &str, fields: Value) -> Value {
    entry("service-defaults", name, fields)
}

/// Another name for a service, whose callers can have other settings.
fn alias(name: &str, of: &str) -> Value {
    entry("service-resolver", name, json!({ "Redirect": { "Service": of } }))
}

/// The registration of a service whose sidecar has this `Proxy` block, and stays healthy while its listener is closed.
fn with_proxy(name: &str, id: &str, (port, public): (u16, u16), proxy: Value) -> Value {
    let mut service = callee(name, id, port, public);
    service["Connect"]["SidecarService"]["Check"] = service["Check"].clone();
    service["Connect"]["SidecarService"]["Proxy"] = proxy;
    service
}

/// An upstream for each service, and their local ports.
fn upstreams<const N: usize>(services: [&str; N]) -> (Value, [u16; N]) {
    let ports = services.map(|_| free_port());
    let all = services.iter().zip(ports).map(|(to, port)| json!({ "DestinationName": to, "LocalBindPort": port }));
    (all.collect(), ports)
}

/// A port that accepts connections and never sends a byte, for as long as the listener exists.
fn silent_port() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Registers a sidecar of `service` at a port without a proxy.
async fn register_sidecar_at(agent: &Agent, service: &str, port: u16) {
    let proxy = json!({ "DestinationServiceName": service });
    let sidecar =
        json!({ "Kind": "connect-proxy", "Service": format!("{service}-proxy"), "Port": port, "Proxy": proxy });
    agent.put("/v1/catalog/register", &json!({ "Node": "other", "Address": "127.0.0.1", "Service": sidecar })).await;
}
