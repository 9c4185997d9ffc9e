//! What the state accepts from cluster peers, and which of their services the intentions admit.

use std::sync::Arc;

use serde_json::{Value, json};
use weft_mesh::authz::{Terms, authz, evaluate};
use weft_mesh::gateway_paths::{ended_paths, offer_paths};
use weft_mesh::peers::{consumers, wanted_routes};
use weft_mesh::plan::{ListenerForm, Plan, ProxyId, plan};
use weft_mesh::{Mesh, Part, Scope, routing};
use weft_model::acl::SecretHash;
use weft_model::ca::{CaRoot, CaState};
use weft_model::catalog::{Meta, Node, Service};
use weft_model::config_entry::{ConfigEntry, Protocol};
use weft_model::datacenter::FederationOp;
use weft_model::discovery_chain::Target;
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::peering::{PeerCluster, PeeringOp, ServiceProtocols};
use weft_model::registration::ServiceDefinition;
use weft_model::replication::{Change, Feed, ImportedInstance, Listing, Origin, Replication, Row};
use weft_model::{ApplyError, Command, Envelope, RequestId, Timestamp, feature};
use weft_names::gateway_path::RingKey;
use weft_names::spiffe::service_id;
use weft_state::{State, StateView, apply};

pub(crate) fn run(state: &mut State, command: impl Into<Command>) -> Result<(), ApplyError> {
    let index = state.index() + 1;
    let envelope = Envelope::new(RequestId { origin: 1, sequence: index }, 0, Timestamp(0), command.into());
    let applied = apply(state, index, &envelope);
    *state = applied.state;
    applied.reply.map(drop)
}

pub(crate) fn described(trust_domain: &str) -> Arc<PeerCluster> {
    Arc::new(PeerCluster { trust_domain: trust_domain.to_owned(), ..PeerCluster::default() })
}

/// A cluster of the trust domain `own.consul` with the peers `east` and `west`.
fn peered() -> State {
    let root = CaRoot { active: true, root_cert: "root".into(), ..CaRoot::default() };
    let ca = CaState { trust_domain: "own.consul".into(), roots: vec![root], ..CaState::default() };
    let mut state = State::default();
    run(&mut state, Command::CaUpdate { expected_modify_index: 0, ca: Box::new(ca) }).unwrap();
    for (number, name) in [(1, "east"), (2, "west")] {
        let id = format!("{number:032}").parse().unwrap();
        let secret = SecretHash([1; 32]);
        run(&mut state, PeeringOp::Invite { id, name: name.to_owned(), meta: Meta::new(), secret }).unwrap();
        let accept = PeeringOp::Accept { id, secret, stream: secret, cluster: described(&format!("{name}.consul")) };
        run(&mut state, accept.clone()).unwrap();
        assert!(run(&mut state, accept).is_err(), "a token works once");
    }
    state
}

pub(crate) fn upsert(entry: Value) -> Command {
    Command::ConfigUpsert { entry: ConfigEntry::decode(entry).unwrap().into(), cas: None }
}

#[test]
fn a_peer_cannot_take_another_trust_domain_or_write_after_its_deletion() {
    let mut state = peered();
    let describe = |state: &mut State, trust_domain: &str| {
        let feed = Feed::Instances(Origin::Peer("west".to_owned()));
        let after = state.cursor(&feed).written_at;
        let changes = vec![Change::Set(Row::Peer(described(trust_domain)))];
        run(state, FederationOp::Replicate(Replication { feed, after, source_index: Some(1), changes }))
    };
    for other in ["own.consul", "east.consul", "new.consul"] {
        assert!(describe(&mut state, other).is_err(), "{other}");
    }
    describe(&mut state, "west.consul").unwrap();
    assert_eq!(StateView::new(&state).peer("west"), Some(described("west.consul")));
    assert_eq!(State::decode(&state.encode()).unwrap(), state);
    run(&mut state, PeeringOp::Delete("west".to_owned())).unwrap();
    assert_eq!(describe(&mut state, "west.consul"), Err(ApplyError::Stale));
}

#[test]
fn a_crashed_sidecar_at_a_peer_ends_the_paths_to_its_healthy_application() {
    let instance = |id: &str, name: &str| ImportedInstance {
        node: Node { name: "n1".into(), address: "192.0.2.1".into(), ..Node::default() }.into(),
        service: Service { id: id.into(), name: name.into(), port: 8443, ..Service::default() }.into(),
        checks: Vec::new(),
    };
    let mut offer = instance("api-sidecar-proxy-gateway", "api-sidecar-proxy");
    offer_paths(&mut offer, &[RingKey::of("n1", "api-2")]);

    let rows = [
        Row::Instance(Listing::MeshGateways, instance("gateway", "gateway")),
        Row::Instance(Listing::Connect("api".into()), offer),
        Row::Instance(Listing::Service("api".into()), instance("api-1", "api")),
        Row::Instance(Listing::Service("api".into()), instance("api-2", "api")),
    ];
    let mut state = peered();
    let origin = Origin::Peer("west".to_owned());
    let feed = Feed::Instances(origin.clone());
    let after = state.cursor(&feed).written_at;
    let changes = rows.map(Change::Set).into();
    run(&mut state, FederationOp::Replicate(Replication { feed, after, source_index: Some(1), changes })).unwrap();

    let target = Target { service: "api".into(), peer: "west".into(), ..Target::default() };
    let ended = ended_paths(&StateView::new(&state), &origin, &target);
    assert_eq!(Vec::from_iter(ended.values().flatten().map(|part| part.service.value.id.as_str())), ["api-2"; 2]);
}

#[test]
fn an_allow_without_a_peer_does_not_lift_a_denial_for_peers() {
    let mut state = peered();
    let services = json!([{"Name": "api", "Consumers": [{"Peer": "east"}]}]);
    run(&mut state, upsert(json!({"Kind": "exported-services", "Name": "default", "Services": services}))).unwrap();
    for (name, action) in [("*", "deny"), ("api", "allow")] {
        let sources = json!([{"Name": "*", "Action": action}]);
        run(&mut state, upsert(json!({"Kind": "service-intentions", "Name": name, "Sources": sources}))).unwrap();
    }
    let terms = Terms { default: DefaultPolicy::Allow, protocol: Protocol::Tcp, guard_paths: true };
    let compiled = authz(&StateView::new(&state), &"api".into(), terms, "own.consul");
    let decide = |domain| evaluate(&compiled, &service_id("web", "dc1", domain), None);
    assert_eq!([decide("own.consul"), decide("east.consul")], [Action::Allow, Action::Deny]);
}

#[test]
fn each_peer_has_intentions_of_its_own() {
    use DefaultPolicy::{Allow, Deny};
    let source = |name: &str, peer: &str, action: &str| json!({"Name": name, "Peer": peer, "Action": action});
    // The sources of `api`, the default policy, and the meshes whose `web` is allowed.
    let cases = [
        (vec![source("web", "", "allow")], Deny, "own"),
        (vec![source("*", "", "allow")], Deny, "own"),
        (vec![source("web", "west", "allow")], Deny, "west"),
        (vec![source("*", "west", "allow"), source("web", "", "deny")], Deny, "west"),
        (vec![source("*", "west", "allow"), source("web", "west", "deny")], Deny, ""),
        (vec![source("web", "", "deny")], Allow, "east west"),
        (vec![source("*", "west", "deny")], Allow, "own east"),
        (vec![source("*", "", "deny"), source("*", "east", "allow")], Allow, "east"),
    ];
    for (sources, default, expected) in cases {
        let mut state = peered();
        let services = json!([{"Name": "api", "Consumers": [{"Peer": "east"}, {"Peer": "west"}, {"Peer": "unknown"}]}]);
        run(&mut state, upsert(json!({"Kind": "exported-services", "Name": "default", "Services": services}))).unwrap();
        let write = upsert(json!({"Kind": "service-intentions", "Name": "api", "Sources": sources}));
        let has_peer = sources.iter().any(|source| source["Peer"] != "");
        assert_eq!(feature::missing(&write, feature::DATACENTERS - 1).is_some(), has_peer);
        run(&mut state, write).unwrap();
        let view = StateView::new(&state);
        let terms = Terms { default, protocol: Protocol::Tcp, guard_paths: true };
        let compiled = authz(&view, &"api".into(), terms, "own.consul");
        let is_allowed = |mesh: &&str| {
            let id = service_id("web", "dc1", &format!("{mesh}.consul"));
            evaluate(&compiled, &id, None) == Action::Allow
        };
        let allowed: Vec<_> = ["own", "east", "west"].into_iter().filter(is_allowed).collect();
        assert_eq!(allowed.join(" "), expected, "{sources:?} with {default:?}");
        assert_eq!(compiled.peer_domains, ["east.consul", "west.consul"]);
        assert_eq!(authz(&view, &"db".into(), terms, "own.consul").peer_domains, [""; 0]);
    }
}

pub(crate) fn with_http(entries: impl IntoIterator<Item = Value>) -> State {
    let mut state = peered();
    let http = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}});
    for entry in [http].into_iter().chain(entries) {
        run(&mut state, upsert(entry)).unwrap();
    }
    state
}

fn exports(names: &[&str]) -> Value {
    let services: Vec<_> = names.iter().map(|name| json!({"Name": name, "Consumers": [{"Peer": "east"}]})).collect();
    json!({"Kind": "exported-services", "Name": "default", "Services": services})
}

fn router(name: &str, prefix: &str, to: &Value) -> Value {
    json!({"Kind": "service-router", "Name": name, "Routes": [{"Match": {"HTTP": {"PathPrefix": prefix}}, "Destination": to}]})
}

fn routes_for_east(state: &State) -> weft_model::peering::PublishedRoutes {
    wanted_routes(&StateView::new(state), &"dc1".into(), "east").into_values().next().unwrap()
}

#[test]
fn a_route_alone_gives_a_peer_no_service_and_no_secret() {
    let route = router("api", "/v2", &json!({"Service": "next", "RequestHeaders": {"Set": {"x-key": "secret"}}}));
    let intention = |to: &str, peer: &str, action: &str| json!({"Kind": "service-intentions", "Name": to, "Sources": [{"Name": "web", "Peer": peer, "Action": action}]});
    let mut with_headers = exports(&["api", "next"]);
    with_headers["Meta"] = json!({"weft-export-request-headers": "true"});
    for (entry, is_open, has_secret) in [
        (intention("*", "east", "allow"), false, false),
        (intention("next", "east", "deny"), false, false),
        (intention("next", "west", "allow"), false, false),
        (intention("next", "east", "allow"), true, false),
        (with_headers, true, true),
    ] {
        let state = with_http([exports(&["api"]), route.clone(), entry.clone()]);
        let sent = routes_for_east(&state).routes;
        let peers = consumers(&StateView::new(&state), &"next".into());
        assert_eq!(
            [!peers.is_empty(), sent.contains("next"), sent.contains("secret")],
            [is_open, is_open, has_secret],
            "{entry}"
        );
    }

    // A published target outlasts its route, but neither the export nor the intention.
    let mut state = with_http([exports(&["api"]), route, intention("next", "east", "allow")]);
    let id = format!("{:032}", 1).parse().unwrap();
    let routes = routes_for_east(&state);
    run(&mut state, PeeringOp::Publish { id, service: "api".into(), routes }).unwrap();
    run(&mut state, upsert(router("api", "/", &json!({})))).unwrap();
    assert_eq!(consumers(&StateView::new(&state), &"next".into()), ["east"]);
    for entry in [exports(&[]), intention("next", "east", "deny")] {
        let mut state = state.clone();
        run(&mut state, upsert(entry)).unwrap();
        assert_eq!(consumers(&StateView::new(&state), &"next".into()), [""; 0]);
    }
}

#[test]
fn a_peer_splits_connections_as_the_exporter_does() {
    let mut state = peered();
    let splits = json!([{"Weight": 80}, {"Weight": 20, "Service": "next"}]);
    let splitter =
        |connections| json!({"Kind": "service-splitter", "Name": "api", "Connections": connections, "Splits": splits});
    assert!(run(&mut state, upsert(splitter(false))).is_err());
    run(&mut state, upsert(splitter(true))).unwrap();
    run(&mut state, upsert(exports(&["api", "next"]))).unwrap();

    let tcp = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "tcp"}});
    let shop = json!({"Kind": "service-resolver", "Name": "shop", "Redirect": {"Service": "alias"}});
    let plan = importer(&routes_for_east(&state).routes, [tcp, shop], feature::SETTINGS);
    let mut weights = Vec::new();
    for part in &plan.parts {
        if let Part::Outbound(outbound) = part {
            weights.extend(outbound.split.iter().map(|(cluster, weight)| (cluster.target.subset.as_str(), *weight)));
        }
    }
    assert_eq!(weights, [("", 8000), ("/next", 2000)]);
}

/// The plan of a sidecar with the upstream `shop`. `alias` leads to `api` at a peer that has sent `routes`.
fn importer(routes: &str, entries: impl IntoIterator<Item = Value>, level: u32) -> Plan {
    let alias = json!({"Kind": "service-resolver", "Name": "alias", "Redirect": {"Service": "api", "Peer": "west"}});
    let mut state = with_http([alias].into_iter().chain(entries));
    run(&mut state, Command::Level(level)).unwrap();
    let mut cluster = PeerCluster::clone(&described("west.consul"));
    cluster.services.insert("api".into(), ServiceProtocols::default());
    cluster.routes.insert("api".into(), routes.to_owned());
    let feed = Feed::Instances(Origin::Peer("west".to_owned()));
    let after = state.cursor(&feed).written_at;
    let changes = vec![Change::Set(Row::Peer(cluster.into()))];
    run(&mut state, FederationOp::Replicate(Replication { feed, after, source_index: Some(1), changes })).unwrap();
    let proxy = json!({"DestinationServiceName": "web", "LocalServicePort": 80, "Upstreams": [{"DestinationName": "shop", "LocalBindPort": 81}]});
    let sidecar = json!({"Kind": "connect-proxy", "Name": "proxy", "Port": 82, "Proxy": proxy});
    let definition: ServiceDefinition = serde_json::from_value(sidecar).unwrap();
    let node = Node { name: "n1".into(), address: "10.0.0.1".into(), ..Node::default() };
    run(&mut state, Command::Register(definition.into_registration(&node, (21000, 21255), true).unwrap().into()))
        .unwrap();
    let scope = Scope {
        datacenter: "dc1".into(),
        default_policy: DefaultPolicy::Deny,
        unsealer: None,
        dns_domains: Vec::new(),
    };
    let id = ProxyId { node: "n1".into(), id: "proxy".into() };
    plan(&Mesh::new(scope), &StateView::new(&state), &id, ListenerForm::default()).unwrap()
}

/// The routes and the notices of such a sidecar.
fn imported(routes: &str, of_shop: &Value, level: u32) -> (String, String) {
    let plan = importer(routes, [of_shop.clone()], level);
    let mut lines = Vec::new();
    for part in &plan.parts {
        let Part::Routes(table) = part else { continue };
        let names: std::collections::BTreeSet<_> = table.routing.routes.iter().map(|route| &route.name).collect();
        assert_eq!(names.len(), table.routing.routes.len(), "API gateways tell routes apart by their names");
        for route in &table.routing.routes {
            let routing::Action::Forward(forward) = &route.action else { continue };
            let routing::PathCriterion::Prefix(path) = &route.criteria.path else { continue };
            let leg = |leg: &routing::Leg| format!("{}:{}{}", leg.share / 100, leg.target.service, leg.target.subset);
            lines.push(format!("{path} {}", forward.legs.iter().map(leg).collect::<Vec<_>>().join(" ")));
        }
    }
    (lines.join(", "), plan.notices.iter().map(|notice| notice.reason.as_str()).collect())
}

#[test]
fn the_routes_of_a_peer_continue_those_of_the_importer_if_they_are_valid() {
    let split = |name: &str, to: &str| json!({"Kind": "service-splitter", "Name": name, "Splits": [{"Weight": 80}, {"Weight": 20, "Service": to}]});
    let entries = [exports(&["*"]), router("api", "/a/b", &json!({"Service": "next"})), split("api", "next")];
    let sent = routes_for_east(&with_http(entries)).routes;
    let via = |prefix: &str| router("shop", prefix, &json!({"Service": "alias"}));
    for (of_shop, expected, is_partial) in [
        (via("/a"), "/a/b 100:api/next, /a 80:api 20:api/next, / 100:shop", false),
        (via("/c"), "/c 80:api 20:api/next, / 100:shop", false),
        (split("shop", "alias"), "/ 80:shop 16:api 4:api/next", true),
    ] {
        let (routes, notices) = imported(&sent, &of_shop, feature::PEER_ROUTES);
        assert_eq!((routes.as_str(), notices.contains("only its default route")), (expected, is_partial));
    }
    let plain = "/a 100:api, / 100:shop";
    assert_eq!(imported(&sent, &via("/a"), feature::PEER_ROUTES - 1).0, plain);
    for (old, new, reason) in [
        ("PathPrefix", "PathSuffix", "does not know"),
        ("80", "81", "sum of all split weights"),
        ("next", "a b", "server name"),
        ("80", r#"80,"RequestHeaders":{"Set":{"x":"%HOSTNAME%"}}"#, "command"),
        ("80", r#"80,"ResponseHeaders":{"Set":{"x":"%HOSTNAME%"}}"#, "command"),
        ("80", &format!(r#"80,"ResponseHeaders":{{"Set":{{"x":"{}"}}}}"#, "a".repeat(9000)), "8192 bytes"),
        ("/a/b", &"/a".repeat(40_000), "64 KiB"),
    ] {
        let (routes, notices) = imported(&sent.replace(old, new), &via("/a"), feature::PEER_ROUTES);
        assert!(routes == plain && notices.contains(reason), "{reason}: {routes} {notices}");
    }
}
