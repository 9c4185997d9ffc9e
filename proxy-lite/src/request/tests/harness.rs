//! A listener of this proxy in the thread of a test, with endpoints that the test controls.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::cluster::cluster::{ClusterDiscoveryType, DiscoveryType};
use weft_proto::envoy::core::address::Address as AddressKind;
use weft_proto::envoy::core::socket_address::PortSpecifier;
use weft_proto::envoy::core::{Address, Http1ProtocolOptions, Http2ProtocolOptions, SocketAddress};
use weft_proto::envoy::endpoint::lb_endpoint::HostIdentifier;
use weft_proto::envoy::endpoint::{ClusterLoadAssignment, Endpoint as WireEndpoint, LbEndpoint, LocalityLbEndpoints};
use weft_proto::envoy::extension::upstream_http::HttpProtocolOptions;
use weft_proto::envoy::extension::upstream_http::http_protocol_options::explicit_http_config::ProtocolConfig;
use weft_proto::envoy::extension::upstream_http::http_protocol_options::{ExplicitHttpConfig, UpstreamProtocolOptions};
use weft_proto::envoy::filter::http::fault::HttpFault;
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::{
    RouteSpecifier, UpgradeConfig,
};
use weft_proto::envoy::filter::network::http_connection_manager::{
    HttpConnectionManager, HttpFilter, Rds, http_filter,
};
use weft_proto::envoy::listener::{Filter, FilterChain, Listener, filter};
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_action::ClusterSpecifier;
use weft_proto::envoy::route::route_match::PathSpecifier;
use weft_proto::envoy::route::{Route, RouteAction, RouteConfiguration, RouteMatch, VirtualHost};
use weft_proto::message;
use weft_proto::{Message as _, any};

use crate::config::{Kind, Resource, Resources};
use crate::conn::{Conn, Stream};
use crate::filter::FilterSettings;
use crate::listener::{ActiveListener, Config, ListenerHandle};
use crate::request::admit::Caller;
use crate::request::{serve, serve_streams};
use crate::stats::{Server, Stats};
use crate::upstream::Pools;

/// Runs a test in a thread like those of the proxy.
pub(super) fn run(test: impl Future<Output = ()>) {
    Builder::new_current_thread().enable_all().build_local(LocalOptions::default()).unwrap().block_on(test);
}

/// Waits until the condition holds. Panics after a minute.
pub(super) async fn until(mut condition: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !condition().await {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(Duration::from_secs(60), wait).await.expect("the condition does not hold within a minute");
}

/// An HTTP/1.1 server that records its requests.
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    requests: Rc<RefCell<Vec<String>>>,
}

impl Endpoint {
    /// `respond` returns the response to each request, given the number of requests before it; `None`: the connection
    /// is closed.
    pub(super) async fn start(respond: impl Fn(usize) -> Option<String> + 'static) -> Self {
        Self::start_held(None, respond).await
    }

    /// Like [`Self::start`], but each response waits for a notification.
    pub(super) async fn start_held(
        released: Option<Rc<Notify>>,
        respond: impl Fn(usize) -> Option<String> + 'static,
    ) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let requests = Rc::default();
        let seen: Rc<RefCell<Vec<String>>> = Rc::clone(&requests);
        let respond = Rc::new(respond);
        spawn_local(async move {
            while let Ok((mut stream, _)) = socket.accept().await {
                let seen = Rc::clone(&seen);
                let respond = Rc::clone(&respond);
                let released = released.clone();
                spawn_local(async move {
                    while let Some(request) = message(&mut stream).await {
                        let before = seen.borrow().len();
                        seen.borrow_mut().push(request);
                        let Some(response) = respond(before) else { return };
                        if let Some(released) = &released {
                            released.notified().await;
                        }
                        stream.write_all(response.as_bytes()).await.unwrap();
                    }
                });
            }
        });
        Self { address, requests }
    }

    /// An endpoint that responds to all requests with status 200 and this body.
    pub(super) async fn with_body(body: &'static str) -> Self {
        Self::start(move |_| Some(response(200, body))).await
    }

    /// Takes the requests that were received since the last call.
    pub(super) fn requests(&self) -> Vec<String> {
        self.requests.take()
    }
}

pub(super) fn response(status: u16, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

/// Reads a request or a response with its body; `None`: the connection has ended.
pub(super) async fn message(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    let mut text = String::new();
    let mut buffer = [0; 4096];
    loop {
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let is_whole = match length {
                Some(length) => body.len() >= length.parse().unwrap(),
                None => !head.contains("chunked") || body.ends_with("0\r\n\r\n"),
            };
            if is_whole {
                return Some(text);
            }
        }
        match stream.read(&mut buffer).await {
            Ok(read @ 1..) => text.push_str(std::str::from_utf8(&buffer[..read]).unwrap()),
            Ok(0) | Err(_) => return None,
        }
    }
}

/// A listener with one route table.
pub(super) struct Proxy {
    current: ListenerHandle,
    pools: Rc<Pools>,
    stats: Stats,
}

impl Proxy {
    /// `clusters` are the HTTP/1.1 clusters with their endpoints.
    pub(super) fn new(table: &RouteConfiguration, clusters: &[(&str, &[SocketAddr])]) -> Self {
        let clusters = clusters.iter().map(|(name, endpoints)| cluster(name, endpoints));
        Self::with_clusters(table, &clusters.collect::<Vec<_>>())
    }

    pub(super) fn with_clusters(table: &RouteConfiguration, clusters: &[Cluster]) -> Self {
        Self::with_filters(table, clusters, Vec::new())
    }

    pub(super) fn with_filters(table: &RouteConfiguration, clusters: &[Cluster], filters: Vec<FilterSettings>) -> Self {
        let stats = Stats::default();
        let current = ListenerHandle::new(assemble(table, clusters, filters, &stats));
        Self { current, pools: Pools::new(1), stats }
    }

    /// The statistics whose names match a regular expression.
    pub(super) fn stats(&self, filter: &str) -> String {
        self.stats.metrics(&Server::default()).filtered(&regex::Regex::new(filter).unwrap()).text()
    }

    /// Sends a request on a new connection, and returns the response.
    pub(super) async fn ask(&self, request: &str) -> String {
        message(&mut self.send(request).await).await.unwrap_or_default()
    }

    /// Sends a request on a new connection, and returns the connection.
    pub(super) async fn send(&self, request: &str) -> TcpStream {
        let (mut client, conn, caller) = connect().await;
        spawn_local(serve(conn, caller, self.current.clone(), Rc::clone(&self.pools)));
        client.write_all(request.as_bytes()).await.unwrap();
        client
    }

    /// A new connection for HTTP/2.
    pub(super) async fn connect_http2(&self) -> TcpStream {
        let (client, conn, caller) = connect().await;
        spawn_local(serve_streams(conn, caller, self.current.clone(), Rc::clone(&self.pools)));
        client
    }
}

/// A listener with one route table, and with filters whose settings are resources of their own.
pub(super) fn assemble(
    table: &RouteConfiguration,
    clusters: &[Cluster],
    filters: Vec<FilterSettings>,
    stats: &Stats,
) -> Arc<ActiveListener> {
    let mut resources = Resources::default();
    let names: Vec<_> = (0..filters.len()).map(|position| format!("filter-{position}")).collect();
    for (name, settings) in names.iter().zip(filters) {
        resources.insert(name.clone(), Resource::Filter(settings));
    }

    let mut add = |kind, name: &str, bytes: Vec<u8>| {
        resources.insert(name.to_owned(), Resource::read(kind, &bytes).unwrap());
    };
    add(Kind::Listener, "listener", listener(names).encode_to_vec());
    add(Kind::Routes, "routes", table.encode_to_vec());
    for cluster in clusters {
        add(Kind::Cluster, &cluster.name, cluster.encode_to_vec());
    }

    let before = Config::default();
    let (config, faults) =
        Config::assemble(&resources, &before, None, &mut Default::default(), stats, &mut Default::default());
    assert!(faults.is_empty(), "{faults:?}");
    Arc::clone(&config.listeners["listener"])
}

async fn connect() -> (TcpStream, Conn, Rc<Caller>) {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(socket.local_addr().unwrap()).await.unwrap();
    let conn = Conn::new(Stream::Tcp(socket.accept().await.unwrap().0));
    let caller = Caller::new(&conn, None);
    (client, conn, caller)
}

/// A route table with these routes.
pub(super) fn table(routes: Vec<Route>) -> RouteConfiguration {
    let host = message!(VirtualHost { domains: vec!["*".to_owned()], routes });
    message!(RouteConfiguration { virtual_hosts: vec![host] })
}

/// A route for the paths that begin with `/a`.
pub(super) fn route(action: Action) -> Route {
    let any = message!(RouteMatch { path_specifier: Some(PathSpecifier::Prefix("/a".to_owned())) });
    message!(Route { name: "n".to_owned(), r#match: Some(any), action: Some(action) })
}

/// Forwards requests to a cluster.
pub(super) fn to(cluster: &str) -> RouteAction {
    message!(RouteAction { cluster_specifier: Some(ClusterSpecifier::Cluster(cluster.to_owned())) })
}

pub(super) fn address(address: SocketAddr) -> Address {
    let socket = message!(SocketAddress {
        address: address.ip().to_string(),
        port_specifier: Some(PortSpecifier::PortValue(address.port().into())),
    });
    message!(Address { address: Some(AddressKind::SocketAddress(socket)) })
}

fn listener(filters: Vec<String>) -> Listener {
    let separate = filters.into_iter().map(|name| {
        message!(HttpFilter { name, config_type: Some(http_filter::ConfigType::ConfigDiscovery(Default::default())) })
    });
    let faults = message!(HttpFilter {
        name: "envoy.filters.http.fault".to_owned(),
        config_type: Some(http_filter::ConfigType::TypedConfig(any(&HttpFault::default()))),
    });
    let router = message!(HttpFilter { name: "envoy.filters.http.router".to_owned() });
    let manager = message!(HttpConnectionManager {
        route_specifier: Some(RouteSpecifier::Rds(message!(Rds { route_config_name: "routes".to_owned() }))),
        http_filters: separate.chain([faults, router]).collect(),
        upgrade_configs: vec![message!(UpgradeConfig { upgrade_type: "websocket".to_owned() })],
    });
    let config = Some(filter::ConfigType::TypedConfig(any(&manager)));
    let filter = message!(Filter { name: "http".to_owned(), config_type: config });
    message!(Listener {
        name: "listener".to_owned(),
        address: Some(address(([127, 0, 0, 1], 1).into())),
        filter_chains: vec![message!(FilterChain { filters: vec![filter] })],
    })
}

/// A static cluster. Clusters whose name begins with `http2` speak HTTP/2.
pub(super) fn cluster(name: &str, endpoints: &[SocketAddr]) -> Cluster {
    let protocol = if name.starts_with("http2") {
        ProtocolConfig::Http2ProtocolOptions(Http2ProtocolOptions::default())
    } else {
        ProtocolConfig::HttpProtocolOptions(Http1ProtocolOptions::default())
    };
    let explicit = message!(ExplicitHttpConfig { protocol_config: Some(protocol) });
    let options = message!(HttpProtocolOptions {
        upstream_protocol_options: Some(UpstreamProtocolOptions::ExplicitHttpConfig(explicit)),
    });
    let endpoint = |endpoint: &SocketAddr| {
        message!(LbEndpoint {
            host_identifier: Some(HostIdentifier::Endpoint(message!(WireEndpoint {
                address: Some(address(*endpoint)),
            }))),
        })
    };
    let locality = message!(LocalityLbEndpoints { lb_endpoints: endpoints.iter().map(endpoint).collect() });
    message!(Cluster {
        name: name.to_owned(),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::Static.into())),
        load_assignment: Some(message!(ClusterLoadAssignment {
            cluster_name: name.to_owned(),
            endpoints: vec![locality],
        })),
        typed_extension_protocol_options: [(
            "envoy.extensions.upstreams.http.v3.HttpProtocolOptions".to_owned(),
            any(&options),
        )]
        .into(),
    })
}
