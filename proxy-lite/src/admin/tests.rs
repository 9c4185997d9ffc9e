#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use rustls::pki_types::PrivateKeyDer;
use serde_json::Value;
use tracing::level_filters::LevelFilter;
use weft_proto::envoy::cluster::cluster::{ClusterDiscoveryType, DiscoveryType};
use weft_proto::envoy::core::address::Address as AddressKind;
use weft_proto::envoy::core::socket_address::PortSpecifier;
use weft_proto::envoy::core::{Address, SocketAddress};
use weft_proto::envoy::endpoint::lb_endpoint::HostIdentifier;
use weft_proto::envoy::endpoint::{ClusterLoadAssignment, Endpoint, LbEndpoint, LocalityLbEndpoints};
use weft_proto::message;
use weft_proto::{Message as _, envoy};

use super::*;
use crate::config::{Kind, Resource, Resources};
use crate::lifecycle::Listeners;
use crate::listener::Config;
use crate::tls::Leaf;

/// The admin interface of a proxy with one cluster, and a listener that cannot serve.
fn admin() -> Admin {
    let endpoint = message!(SocketAddress {
        address: "10.0.0.9".to_owned(),
        port_specifier: Some(PortSpecifier::PortValue(9090)),
    });
    let endpoint =
        message!(Endpoint { address: Some(message!(Address { address: Some(AddressKind::SocketAddress(endpoint)) })) });
    let endpoint = message!(LbEndpoint { host_identifier: Some(HostIdentifier::Endpoint(endpoint)) });
    let locality = message!(LocalityLbEndpoints { lb_endpoints: vec![endpoint] });
    let cluster = message!(envoy::cluster::Cluster {
        name: "local_app".to_owned(),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::Static.into())),
        load_assignment: Some(message!(ClusterLoadAssignment { endpoints: vec![locality] })),
    });
    let mut resources = Resources::default();
    resources.insert("local_app".to_owned(), Resource::read(Kind::Cluster, &cluster.encode_to_vec()).unwrap());
    let key = PrivateKeyDer::Pkcs8(b"a private key".to_vec().into());
    resources
        .insert("leaf".to_owned(), Resource::Secret(crate::tls::SecretContent::Leaf(Leaf { chain: Vec::new(), key })));
    let faults = BTreeMap::from([("public_listener".to_owned(), "the address is in use".to_owned())]);
    let (_, view) = watch::channel(ProxyView::of(&Arc::<Config>::default(), &resources, &faults));
    Admin {
        node: message!(Node { id: "api-sidecar-proxy".to_owned(), cluster: "api".to_owned() }),
        threads: 2,
        started: Instant::now(),
        view,
        stats: Arc::default(),
        lifecycle: watch::channel(Lifecycle::default()).0,
        set_log_level: Some(Box::new(
            |level| {
                if level == LevelFilter::DEBUG { Ok(()) } else { Err("only debug".into()) }
            },
        )),
    }
}

fn send(admin: &Admin, method: &str, path: &str) -> (u16, String) {
    let answer = admin.answer(&Request::builder().method(method).uri(path).body(()).unwrap());
    (answer.status.as_u16(), answer.text)
}

#[test]
fn only_post_changes_the_proxy() {
    let admin = admin();
    for path in ["/drain_listeners", "/healthcheck/fail", "/healthcheck/ok", "/quitquitquit", "/logging?level=debug"] {
        assert_eq!(
            send(&admin, "GET", path),
            (405, format!("{} changes the proxy: use POST\n", path.split('?').next().unwrap()))
        );
        assert_eq!(send(&admin, "POST", path).0, 200, "{path}");
    }
    let foreign = Request::post("/drain_listeners").header(ORIGIN, "http://elsewhere").body(()).unwrap();
    assert_eq!(admin.answer(&foreign).status, StatusCode::FORBIDDEN);
}

#[test]
fn an_unknown_path_lists_all_paths() {
    let (status, text) = send(&admin(), "GET", "/clsters");
    assert_eq!(status, 404);
    assert!(text.starts_with("there is no /clsters\nadmin commands are:\n  /certs: "), "{text}");
    assert!(text.contains("\n  /quitquitquit (POST): end the process\n"), "{text}");
}

#[test]
fn readiness_follows_the_listeners_and_the_lifecycle() {
    let admin = admin();
    assert_eq!(send(&admin, "GET", "/ready"), (503, "public_listener: the address is in use\n".to_owned()));
    assert_eq!(send(&admin, "POST", "/healthcheck/fail"), (200, "OK\n".to_owned()));
    assert_eq!(send(&admin, "GET", "/ready"), (503, "DRAINING\n".to_owned()));
    assert_eq!(send(&admin, "POST", "/healthcheck/ok").0, 200);
    assert_eq!(send(&admin, "POST", "/drain_listeners?inboundonly").0, 200);
    assert_eq!(admin.lifecycle.borrow().closed, Listeners::Inbound);
}

#[test]
fn the_log_level_is_shown_and_set() {
    let admin = admin();
    assert!(send(&admin, "GET", "/logging").1.starts_with("active loggers:\n  weft: "));
    let (status, text) = send(&admin, "POST", "/logging?level=loud");
    assert_eq!(status, 400);
    assert!(text.starts_with("\"loud\" is not a level; expected one of trace, debug, info,"), "{text}");
    let refused = (500, "the log level cannot be changed: only debug\n".to_owned());
    assert_eq!(send(&admin, "POST", "/logging?level=trace"), refused);
}

#[test]
fn config_dump_has_envoys_format_without_private_keys() {
    let admin = admin();
    let (_, text) = send(&admin, "GET", "/config_dump");
    let dump: Value = serde_json::from_str(&text).unwrap();
    let part = |name: &str| {
        let kind = format!("type.googleapis.com/envoy.admin.v3.{name}ConfigDump");
        dump["configs"].as_array().unwrap().iter().find(|config| config["@type"] == kind.as_str()).cloned()
    };
    let clusters = part("Clusters").unwrap();
    let cluster = &clusters["dynamic_active_clusters"][0]["cluster"];
    assert_eq!(cluster["name"], "local_app");
    let endpoint = &cluster["load_assignment"]["endpoints"][0]["lb_endpoints"][0]["endpoint"];
    assert_eq!(endpoint["address"]["socket_address"]["port_value"], 9090);
    let secret = &part("Secrets").unwrap()["dynamic_active_secrets"][0]["secret"];
    assert_eq!(secret["tls_certificate"]["private_key"]["inline_string"], "[redacted]");
    assert_eq!(part("Endpoints"), None);
    assert_eq!(send(&admin, "GET", "/clusters").1, "local_app::10.0.0.9:9090::health_flags::healthy\n");
}

#[test]
fn server_info_and_stats_describe_the_process() {
    let admin = admin();
    let info: Value = serde_json::from_str(&send(&admin, "GET", "/server_info").1).unwrap();
    assert_eq!(
        (info["state"].as_str(), info["node"]["id"].as_str()),
        (Some("PRE_INITIALIZING"), Some("api-sidecar-proxy"))
    );
    assert_eq!(send(&admin, "GET", "/stats?filter=^server.live$").1, "server.live: 1\n");
    let text = send(&admin, "GET", "/stats/prometheus?filter=concurrency").1;
    assert_eq!(
        text,
        "# TYPE envoy_server_concurrency gauge\n\
         envoy_server_concurrency{local_cluster=\"api\",consul_source_service=\"api\"} 2\n"
    );
    assert_eq!(send(&admin, "GET", "/stats?format=prometheus&filter=concurrency").1, text);
    assert_eq!(send(&admin, "GET", "/stats?filter=(").0, 400);
}
