//! A transparent sidecar forwards a port of a Kubernetes Service only if its application may call a backend of that port.

use std::net::IpAddr;

use serde_json::{Value, json};
use weft_mesh::Part;
use weft_mesh::plan::{Passthrough, TransparentChain};
use weft_model::Command;

use crate::peers::run;
use crate::support::{cluster, intentions_of_api, plan_of, register, sidecar};

#[test]
fn a_port_is_forwarded_if_one_of_its_backends_may_be_called() {
    let ports = json!([port(80, "http", &["api"]), port(81, "tcp", &["db"]), port(82, "tcp", &["db", "api"])]);
    assert_eq!(chains(ports, json!([])), ["80 http", "81 denied", "82 tcp", "others closed"]);
}

#[test]
fn an_address_without_an_allowed_backend_is_denied_as_a_whole() {
    assert_eq!(chains(json!([port(80, "http", &["db"]), port(81, "tcp", &["db"])]), json!([])), ["others denied"]);
}

#[test]
fn intentions_do_not_apply_to_endpoints_without_a_sidecar() {
    let ports =
        json!([{"Port": 80, "Protocol": "tcp", "Backends": [{"Port": 80, "Endpoints": [{"Address": "10.1.0.1"}]}]}]);
    assert_eq!(chains(ports, json!([])), ["80 tcp", "others closed"]);
}

#[test]
fn the_protocol_of_an_upstream_overrides_that_of_the_port() {
    let upstreams = json!([{"DestinationName": "api", "LocalBindPort": 9000, "Config": {"protocol": "tcp"}}]);
    assert_eq!(chains(json!([port(80, "http", &["api"])]), upstreams), ["80 tcp", "others closed"]);
}

fn port(number: u16, protocol: &str, services: &[&str]) -> Value {
    let backends = Vec::from_iter(services.iter().map(|service| json!({"Service": service, "Port": 8080})));
    json!({"Port": number, "Protocol": protocol, "Backends": backends})
}

/// What the sidecar of `web`, which may call only `api`, does with the ports of a cluster IP.
fn chains(ports: Value, upstreams: Value) -> Vec<String> {
    let cluster_ip = IpAddr::from([10, 96, 0, 1]);
    let mut state = cluster([
        intentions_of_api(json!([{"Name": "web", "Action": "allow"}])),
        json!({"Kind": "service-resolver", "Name": "shop", "Ports": ports}),
    ]);
    register(&mut state, sidecar("api-proxy", "api", json!({})));
    register(&mut state, sidecar("db-proxy", "db", json!({})));
    register(&mut state, sidecar("web-proxy", "web", json!({"Mode": "transparent", "Upstreams": upstreams})));
    run(&mut state, Command::VirtualIpsAssign { service: "shop".into(), addresses: vec![cluster_ip] }).unwrap();

    let mut lines = Vec::new();
    for part in plan_of(&state, "web-proxy").parts {
        let Part::Transparent(listener) = part else { continue };
        let called = &listener.addresses[&cluster_ip];
        lines.extend(called.by_port.iter().map(|(port, name)| format!("{port} {}", effect(&listener.chains[name]))));
        lines.extend(called.others.iter().map(|name| format!("others {}", effect(&listener.chains[name]))));
    }
    lines
}

fn effect(chain: &TransparentChain) -> &str {
    if let TransparentChain::Upstream(outbound) = chain {
        return outbound.protocol.as_str();
    }
    if *chain == TransparentChain::DeniedConnections {
        return "denied";
    }
    assert_eq!(*chain, TransparentChain::Passthrough(Passthrough::Nowhere));
    "closed"
}
