//! A proxy gets the revoked holders of the callers that it admits, and the built-in proxy also those of its upstreams.

use std::sync::Arc;

use serde_json::{Value, json};
use weft_mesh::Part;
use weft_mesh::authz::{Authorization, Principal};
use weft_mesh::plan::{GatewayPart, Inbound, ListenerForm, Passthrough, PatchedPart, TrustBundle};
use weft_mesh::revoked::{Revoked, RevokedForm, RevokedSearch, RootsWithRevoked};
use weft_model::Timestamp;
use weft_model::config_entry::Protocol;
use weft_model::datacenter::FederationOp;
use weft_model::discovery_chain::Target;
use weft_model::peering::PeerCluster;
use weft_model::replication::{Change, Feed, Origin, Replication, Row};
use weft_model::retirement::Stage;
use weft_model::revocation::{Holder, RevocationOp, RevokedHolder};
use weft_state::{State, StateView};

use crate::api_gateway::mesh;
use crate::peers::{described, run};
use crate::support::{change_domain, cluster, export_of_api, intentions_of_api, plan_of, register, sidecar};

const WEB: u64 = 1;
const JOB: u64 = 2;
const DB: u64 = 3;
const IN_TEAM: u64 = 4;
/// A holder whose services are not known.
const UNKNOWN: u64 = 5;
const AT_EAST: u64 = 10;
const AT_WEST: u64 = 11;

const OWN: &str = "own.consul";
const EAST: &str = "east.consul";

#[test]
fn a_service_gets_the_holders_of_its_admitted_callers() {
    for (sources, expected) in [
        (json!([{"Name": "web", "Action": "deny"}]), vec![]),
        (json!([allow("web", "")]), vec![(OWN, vec![WEB, UNKNOWN])]),
        (json!([allow("*", "")]), vec![(OWN, vec![WEB, JOB, DB, UNKNOWN])]),
        (json!([allow("*", ""), {"Name": "job", "Action": "deny"}]), vec![(OWN, vec![WEB, DB, UNKNOWN])]),
        (json!([allow("team/*", ""), allow("db", "")]), vec![(OWN, vec![DB, IN_TEAM, UNKNOWN])]),
        (json!([allow("web", "east")]), vec![(EAST, vec![AT_EAST])]),
    ] {
        let revoked = rules(&with_revocations(sources.clone())).revoked;
        assert_eq!(numbers(&revoked), expected, "{sources}");
        assert_eq!(revoked.is_empty(), expected.is_empty());
    }
}

#[test]
fn a_peer_without_revocations_adds_no_list() {
    assert!(rules(&cluster([export_of_api(), intentions_of_api(json!([allow("web", "east")]))])).revoked.is_empty());
}

#[test]
fn a_grpc_server_gets_no_holders() {
    let rules = rules(&with_revocations(json!([allow("web", "")])));
    assert!(!rules.revoked.is_empty());
    assert!(rules.for_grpc(&"api".into()).revoked.is_empty());
}

#[test]
fn a_holder_of_several_services_is_listed_once() {
    let mut state = cluster([intentions_of_api(json!([allow("*", "")]))]);
    revoke(&mut state, [2, 1], &["job", "web"]);

    let revoked = rules(&state).revoked;
    assert_eq!(numbers(&revoked), [(OWN, vec![1, 2])]);
    assert_eq!(revoked.rows().count(), 4);
}

#[test]
fn a_holder_is_revoked_in_both_trust_domains_during_a_change() {
    let mut state = with_revocations(json!([allow("web", "")]));
    change_domain(&mut state, "old.consul", Stage::Draining);

    let rules = rules(&state);
    assert_eq!(numbers(&rules.revoked), ["old.consul", OWN].map(|domain| (domain, vec![WEB, UNKNOWN])));
    assert_eq!(rules.revoked.among(&Principal::Service("web".into()), rules.own_domains()), rules.revoked);
}

#[test]
fn a_rule_needs_only_the_holders_among_its_callers() {
    let rules = rules(&with_revocations(json!([allow("*/*", ""), allow("web", "east"), allow("web", "west")])));
    let web = || Principal::Service("web".into());
    for (callers, domain, expected) in [
        (web(), OWN, vec![WEB, UNKNOWN]),
        (Principal::AnyBut("*".into(), vec!["web".into()]), OWN, vec![JOB, DB, UNKNOWN]),
        (Principal::AnyBut("*/*".into(), vec!["*".into()]), OWN, vec![IN_TEAM, UNKNOWN]),
        (Principal::OfPeer(EAST.into(), web().into()), EAST, vec![AT_EAST]),
    ] {
        assert_eq!(numbers(&rules.revoked.among(&callers, rules.own_domains())), [(domain, expected)], "{callers:?}");
    }
}

#[test]
fn roots_list_the_holders_of_the_calls_that_they_verify() {
    let state = with_revocations(json!([allow("web", ""), allow("web", "east")]));
    let of_api = || Part::TrustBundle(TrustBundle::Callers("api".into()));
    let of_east = || Part::TrustBundle(TrustBundle::Peer("east".into()));
    for (proxy, roots, peer, domain, expected) in [
        ("sidecar", Part::Roots, None, OWN, vec![WEB, DB, UNKNOWN]),
        ("sidecar", patched(Part::Roots), None, OWN, vec![WEB, DB, UNKNOWN]),
        ("sidecar", of_api(), None, OWN, vec![WEB, UNKNOWN]),
        ("sidecar", of_api(), Some("east"), EAST, vec![AT_EAST]),
        ("sidecar", of_api(), Some("west"), "west.consul", vec![]),
        ("sidecar", of_east(), Some("east"), EAST, vec![AT_EAST]),
        // A peer cannot revoke the certificates of this mesh.
        ("sidecar", of_east(), Some("east"), OWN, vec![]),
        ("gateway", Part::Roots, None, OWN, vec![WEB, UNKNOWN]),
        ("gateway", Part::TrustBundle(TrustBundle::LinkedCallers("api".into())), None, OWN, vec![WEB, UNKNOWN]),
        ("gateway", Part::TrustBundle(TrustBundle::LinkedCallers("other".into())), None, OWN, vec![]),
    ] {
        let mut parts = Vec::from_iter(plan_of(&state, proxy).parts);
        parts.retain(|part| !matches!(part, Part::Roots | Part::TrustBundle(_)));
        parts.push(roots.clone());

        let found = lines(&state, &parts, RevokedForm::List, peer, domain);
        assert_eq!(found, list(domain, &expected), "{proxy} {roots:?} {peer:?}");
    }
}

#[test]
fn a_call_to_an_instance_needs_the_holders_of_its_service_unless_it_is_at_a_peer() {
    let state = with_revocations(json!([allow("web", "")]));
    for (peer, expected) in [("", vec![JOB, UNKNOWN]), ("east", vec![])] {
        let target = Target { service: "job".into(), peer: peer.into(), ..Target::default() };
        let parts = [Part::Roots, Part::Passthrough(Passthrough::Instance(target))];
        assert_eq!(lines(&state, &parts, RevokedForm::List, None, OWN), list(OWN, &expected));
    }
}

#[test]
fn a_proxy_that_reads_no_lists_gets_a_line_for_every_holder() {
    let state = with_revocations(json!([allow("web", "")]));
    for (peer, domain, holders) in [
        (None, OWN, vec![WEB, JOB, DB, IN_TEAM, UNKNOWN]),
        (Some("east"), EAST, vec![AT_EAST]),
        (Some("east"), OWN, vec![]),
    ] {
        let line = |number| format!("weft-revoked: {domain} {number:016x}00000000000000ff\n");
        let expected = Vec::from_iter(holders.into_iter().map(line)).concat();
        assert_eq!(lines(&state, &[Part::Roots], RevokedForm::Lines, peer, domain), expected);
    }
}

#[test]
fn the_kind_of_search_reaches_every_part_with_intentions() {
    let state = with_revocations(json!([allow("web", "")]));
    let parts = ["sidecar", "gateway"].into_iter().flat_map(|proxy| plan_of(&state, proxy).parts);

    let mut searches = Vec::new();
    for mut part in parts.flat_map(|part| [patched(part.clone()), part]) {
        RevokedSearch::Rules.apply_to(&mut part);
        searches.extend(inbounds(&part).iter().map(|inbound| inbound.revoked_search));
    }

    // The sidecar's listener, the gateway's routes and its chains for three meshes, with and without a patch.
    assert_eq!(searches, [RevokedSearch::Rules; 10]);
}

#[test]
fn only_a_long_list_at_a_tcp_listener_of_envoy_gets_a_notice() {
    let parts = plan_of(&with_revocations(json!([allow("web", "")])), "sidecar").parts;
    let planned = parts.iter().flat_map(inbounds).next().unwrap();
    let services = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];

    for (revoked_search, limit) in [(RevokedSearch::Rules, 1000), (RevokedSearch::Lua, 10_000)] {
        let tcp = Inbound { protocol: Protocol::Tcp, revoked_search, ..Inbound::clone(planned) };
        let mut state = cluster([intentions_of_api(json!([allow("*", "")]))]);
        revoke(&mut state, 0..limit / 10, &services);
        assert_eq!(rules(&state).revoked.memory_notice(&tcp), None);

        revoke(&mut state, [limit], &["web"]);
        let revoked = rules(&state).revoked;
        let notice = revoked.memory_notice(&tcp).unwrap();
        assert_eq!(notice.about, "service api");
        assert!(notice.reason.contains(&format!("more than {limit} revocations")), "{notice:?}");
        assert_eq!(revoked.memory_notice(&Inbound { protocol: Protocol::Http, ..tcp.clone() }), None);
        assert_eq!(revoked.memory_notice(&Inbound { form: ListenerForm::BuiltInProxy, ..tcp }), None);
    }
}

fn allow(name: &str, peer: &str) -> Value {
    json!({"Name": name, "Peer": peer, "Action": "allow"})
}

/// `api` has these sources, a `sidecar` that calls `db`, and a terminating `gateway`. All named holders are revoked.
fn with_revocations(sources: Value) -> State {
    let linked = json!({"Kind": "terminating-gateway", "Name": "gateway", "Services": [{"Name": "api"}]});
    let mut state = cluster([export_of_api(), intentions_of_api(sources), linked]);
    let upstreams = json!([{"DestinationName": "db", "LocalBindPort": 9000}]);
    register(&mut state, sidecar("sidecar", "api", json!({"Upstreams": upstreams})));
    register(&mut state, json!({"Kind": "terminating-gateway", "Name": "gateway", "Port": 8443}));

    for (number, service) in [(WEB, "web"), (JOB, "job"), (DB, "db"), (IN_TEAM, "team/web"), (UNKNOWN, "*/*")] {
        revoke(&mut state, [number], &[service]);
    }
    for (number, peer) in [(AT_EAST, "east"), (AT_WEST, "west")] {
        let mut cluster = PeerCluster::clone(&described(&format!("{peer}.consul")));
        cluster.revoked.insert(holder(number).to_string());

        let feed = Feed::Instances(Origin::Peer(peer.to_owned()));
        let after = state.cursor(&feed).written_at;
        let changes = vec![Change::Set(Row::Peer(cluster.into()))];
        run(&mut state, FederationOp::Replicate(Replication { feed, after, source_index: Some(1), changes })).unwrap();
    }
    state
}

fn holder(number: u64) -> Holder {
    Holder::new((u128::from(number) << 64) | 0xff)
}

fn revoke(state: &mut State, numbers: impl IntoIterator<Item = u64>, services: &[&str]) {
    let services = services.iter().map(|name| (*name).into()).collect();
    let row = Arc::new(RevokedHolder { services, until: Timestamp(1 << 60), ..RevokedHolder::default() });
    run(state, RevocationOp::Merge(numbers.into_iter().map(|number| (holder(number), row.clone())).collect())).unwrap();
}

fn rules(state: &State) -> Authorization {
    mesh().authorization(&StateView::new(state), &"api".into(), Protocol::Http).value.clone().unwrap()
}

fn numbers(revoked: &Revoked) -> Vec<(&str, Vec<u64>)> {
    revoked.by_domain().map(|(domain, holders)| (domain, holders.into_iter().map(Holder::short).collect())).collect()
}

/// The lines after the only roots among `parts`.
fn lines(state: &State, parts: &[Part], form: RevokedForm, peer: Option<&str>, domain: &str) -> String {
    let replacements = RootsWithRevoked::replacing(parts.iter(), form);
    let [Part::RootsWithRevoked(roots)] = replacements.as_slice() else { panic!("{replacements:?}") };
    roots.lines(&mesh(), &StateView::new(state), peer, domain)
}

fn list(domain: &str, numbers: &[u64]) -> String {
    if numbers.is_empty() {
        return String::new();
    }
    let digits = Vec::from_iter(numbers.iter().map(|number| format!("{number:016x}"))).concat();
    format!("weft-revoked-list: {domain} {digits}\n")
}

fn patched(part: Part) -> Part {
    Part::Patched(Arc::new(PatchedPart { part, replacement: None, patches: Vec::new() }))
}

fn inbounds(part: &Part) -> &[Arc<Inbound>] {
    if let Part::Inbound(inbound) = part.inner() {
        return std::slice::from_ref(inbound);
    }
    let Part::Gateway(part) = part.inner() else { return &[] };
    if let GatewayPart::LinkedRoutes(inbound) = &**part {
        return std::slice::from_ref(inbound);
    }
    if let GatewayPart::Terminating(listener) = &**part { &listener.chains } else { &[] }
}
