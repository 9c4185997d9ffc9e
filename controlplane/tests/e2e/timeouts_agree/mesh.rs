//! One caller, and a service for each setting of a timeout.

use std::collections::BTreeMap;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use weft_testkit::{Agent, BuiltInProxy, Scratch, Sidecar, callee, caller, free_port};

use super::application::Application;
use super::{CONNECT_LIMIT, LIMIT, SLOW};

/// The services with a limit for the connections between the sidecars.
pub(super) const POOLED: [&str; 3] = ["pool-idle", "pool-age", "connection-age"];

pub(super) struct Mesh {
    pub(super) own: BuiltInProxy,
    pub(super) application: Application,
    pub(super) caller: Sidecar,
    ports: BTreeMap<&'static str, u16>,
    _callees: Vec<Sidecar>,
    _unreachable: (TcpListener, TcpListener, TcpStream),
    _agent: Agent,
    _scratch: Scratch,
}

/// What is behind the name of a service.
#[derive(Clone, Copy)]
enum Behind {
    Application,
    /// A sidecar whose application completes no TCP handshake.
    FullQueue,
    /// A port that answers no TLS handshake, like a frozen sidecar.
    Silence,
}

/// Each service with its protocol, further fields of its `service-defaults`, and the `Config` of its proxy.
fn services() -> Vec<(&'static str, &'static str, Behind, Value, Value)> {
    use Behind::{Application, FullQueue, Silence};
    let limit = LIMIT.as_millis();
    let connect = CONNECT_LIMIT.as_millis();
    let none = || json!({});
    let authorizer = json!({ "Service": "http", "Timeout": format!("{limit}ms") });
    vec![
        ("http", "http", Application, none(), none()),
        ("grpc", "grpc", Application, none(), none()),
        ("resolved-http", "http", Application, none(), none()),
        ("local-request-http", "http", Application, none(), json!({ "local_request_timeout_ms": limit })),
        ("local-request-grpc", "grpc", Application, json!({ "LocalRequestTimeoutMs": limit }), none()),
        ("local-idle-http", "http", Application, none(), json!({ "local_idle_timeout_ms": limit })),
        ("local-idle-grpc", "grpc", Application, none(), json!({ "local_idle_timeout_ms": limit })),
        ("local-idle-tcp", "tcp", Application, none(), json!({ "local_idle_timeout_ms": limit })),
        ("local-connect-http", "http", FullQueue, none(), json!({ "local_connect_timeout_ms": connect })),
        ("local-connect-tcp", "tcp", FullQueue, json!({ "LocalConnectTimeoutMs": connect }), none()),
        ("connect-http", "http", Silence, none(), none()),
        ("connect-grpc", "grpc", Silence, none(), none()),
        ("connect-tcp", "tcp", Silence, none(), none()),
        ("frozen", "http", Silence, none(), none()),
        ("authorized", "http", Application, json!({ "ExtAuthz": authorizer }), none()),
        ("pool-idle", "http", Application, none(), none()),
        ("pool-age", "http", Application, none(), none()),
        ("connection-age", "http", Application, json!({ "MaxConnectionAge": format!("{limit}ms") }), none()),
    ]
}

/// The config entries with the timeouts of the caller.
fn entries() -> Vec<Value> {
    let [limit, connect, slow] = [LIMIT, CONNECT_LIMIT, SLOW].map(|time| format!("{}ms", time.as_millis()));
    let route = |path: &str, to: Value| json!({ "Match": { "HTTP": { "PathPrefix": path } }, "Destination": to });
    let routes = json!([
        route("/request/", json!({ "RequestTimeout": limit })),
        route("/idle/", json!({ "IdleTimeout": limit })),
        route("/try/", json!({ "PerTryTimeout": limit })),
        route("/retried/", json!({ "PerTryTimeout": limit, "NumRetries": 1 })),
        route("/both/", json!({ "PerTryTimeout": limit, "NumRetries": 5, "RequestTimeout": slow })),
        route("/hedged/", json!({ "HedgeAfter": limit, "RequestTimeout": slow })),
    ]);
    let unlimited = json!([
        route("/unlimited/", json!({ "NoTimeout": true })),
        route("/negative/", json!({ "RequestTimeout": "-1s", "IdleTimeout": "-1s" })),
    ]);
    let check = json!({ "HTTP": "/hang", "Interval": "1m", "Timeout": limit });
    let overrides = json!([
        { "Name": "connect-grpc", "ConnectTimeoutMs": CONNECT_LIMIT.as_millis() },
        { "Name": "pool-idle", "Pool": { "IdleTimeout": limit } },
        { "Name": "pool-age", "Pool": { "MaxAge": limit } },
        { "Name": "local-idle-grpc", "ActiveHealthCheck": check },
    ]);
    vec![
        json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "weft_stats": "all" } }),
        json!({ "Kind": "service-defaults", "Name": "web", "UpstreamConfig": { "Overrides": overrides } }),
        json!({ "Kind": "service-router", "Name": "http", "Routes": routes }),
        json!({ "Kind": "service-router", "Name": "grpc", "Routes": routes }),
        json!({ "Kind": "service-router", "Name": "frozen", "Routes": routes }),
        json!({ "Kind": "service-resolver", "Name": "frozen", "ConnectTimeout": "1m" }),
        json!({ "Kind": "service-resolver", "Name": "resolved-http", "RequestTimeout": limit }),
        json!({ "Kind": "service-router", "Name": "resolved-http", "Routes": unlimited }),
        json!({ "Kind": "service-resolver", "Name": "connect-http", "ConnectTimeout": connect }),
    ]
}

impl Mesh {
    pub(super) async fn start(own: BuiltInProxy) -> Self {
        let scratch = Scratch::new();
        let application = Application::start().await;
        let agent = Agent::dev(&scratch).await;
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (full, queued) = full_queue().await;
        let [silent_port, full_port] = [&silent, &full].map(|listener| listener.local_addr().unwrap().port());
        let mut ports = BTreeMap::new();
        let mut upstreams = Vec::new();
        let mut with_sidecar = Vec::new();
        for (name, protocol, behind, mut defaults, config) in services() {
            for (field, value) in [("Kind", "service-defaults"), ("Name", name), ("Protocol", protocol)] {
                defaults[field] = value.into();
            }
            agent.write_config(&defaults).await;
            let port = *ports.entry(name).or_insert_with(free_port);
            let connect = json!({ "connect_timeout_ms": CONNECT_LIMIT.as_millis() });
            let of_upstream = if name == "connect-tcp" { connect } else { json!({}) };
            upstreams.push(json!({ "DestinationName": name, "LocalBindPort": port, "Config": of_upstream }));
            let (local, public) = match behind {
                Behind::Application => {
                    (if protocol == "tcp" { application.tcp } else { application.http }, free_port())
                }
                Behind::FullQueue => (full_port, free_port()),
                Behind::Silence => (full_port, silent_port),
            };
            let mut registration = callee(name, name, local, public);
            registration["Connect"]["SidecarService"]["Check"] = registration["Check"].clone();
            registration["Connect"]["SidecarService"]["Proxy"] = json!({ "Config": config });
            agent.register(&registration).await;
            with_sidecar.extend((public != silent_port).then_some(name));
        }
        for entry in entries() {
            agent.write_config(&entry).await;
        }
        agent.register(&caller("web", free_port(), &upstreams.into())).await;
        let _callees = join_all(with_sidecar.iter().map(|id| own.sidecar_for(&scratch, &agent, id))).await;
        let caller = own.sidecar_for(&scratch, &agent, "web").await;
        let _unreachable = (silent, full, queued);
        Self { own, application, caller, ports, _callees, _unreachable, _agent: agent, _scratch: scratch }
    }

    /// The local port on which a service is called.
    pub(super) fn port(&self, service: &str) -> u16 {
        self.ports[service]
    }
}

/// A listener that completes no further connection, and the connection that fills its queue.
async fn full_queue() -> (TcpListener, TcpStream) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(0).unwrap();
    let queued = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (listener, queued)
}
