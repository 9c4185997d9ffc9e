//! Which intentions, grants, networks and trials apply to a service, and in which order.

use serde_json::json;
use weft_model::feature::{LEVEL, TEAMS};
use weft_model::intention::Intention;
use weft_model::trial::{Trial, TrialService};
use weft_model::{Command, Timestamp, Topic};

use super::support::{entry, grant, intentions, require_jwt};
use crate::revoked::{EXPIRY, cluster};
use crate::support::sessions::World;

#[test]
fn intentions_are_listed_by_precedence_and_then_by_name() {
    let world = with_intentions();
    let view = world.view();
    let to_db = ["job => db", "web => db", "west:pay => db", "* => db", "web => *"];

    assert_eq!(pairs(&view.stored_intentions_to(&"db".into())), to_db);
    assert_eq!(pairs(&view.intentions()), [&["web => api"], &to_db[..]].concat());
    assert_eq!(pairs(&view.intentions_from(&"web".into())), ["web => api", "web => db", "* => db", "web => *"]);
    assert_eq!(pairs(&view.intentions_from(&"pay".into())), ["* => db"]);
    assert_eq!(view.intentions_to(&"shop/db".into()), []);
}

#[test]
fn grants_are_enforced_first_and_audited_or_peered_sources_are_left_out() {
    let mut world = with_intentions();
    world.accepts(entry(grant("debug", "ops", "db", 10)));

    let enforced = world.view().enforced_intentions_to(&"db".into());
    assert_eq!(pairs(&enforced), ["ops => db", "web => db", "* => db", "*/* => db", "web => *"]);
}

#[test]
fn an_exact_lookup_tells_a_peers_service_from_the_local_one() {
    let world = with_intentions();
    let view = world.view();
    let db = "db".into();

    assert_eq!(pairs(view.intention(&"web".into(), &db).as_slice()), ["web => db"]);
    assert_eq!(pairs(view.intention_of_peer("west", &"pay".into(), &db).as_slice()), ["west:pay => db"]);
    assert_eq!(view.intention(&"pay".into(), &db), None);
    assert_eq!(view.intention_of_peer("west", &"web".into(), &db), None);
}

#[test]
fn full_and_longer_grants_come_first_and_all_need_the_destinations_jwt() {
    let mut world = cluster(LEVEL);
    world.accepts(entry(json!({ "Kind": "service-defaults", "Name": "db", "Protocol": "http" })));
    let mut partial = grant("a", "partial", "db", 12);
    partial["Permissions"] = json!([{ "Action": "allow", "HTTP": { "PathPrefix": "/a" } }]);
    for document in [
        partial,
        grant("b", "short", "db", 10),
        grant("c", "long", "db", 11),
        grant("a", "other", "db.backup", 10),
        grant("a", "other", "pay", 10),
    ] {
        world.accepts(entry(document));
    }

    let grants = world.view().grants_to(&"db".into());
    assert_eq!(pairs(&grants), ["long => db", "short => db", "partial => db"]);

    require_jwt(&mut world);
    let grants = world.view().grants_to(&"db".into());
    assert_eq!(grants.len(), 3);
    assert!(grants.iter().all(|grant| grant.jwt.as_ref().unwrap().providers[0].name == "okta"));
    assert_eq!(world.view().grants_to(&"pay".into())[0].jwt, None);
}

#[test]
fn the_narrowest_network_with_the_port_admits_an_address() {
    let mut world = cluster(LEVEL);
    let sources = json!([{ "Network": "10.1.0.0/16", "Port": 80 }, { "Network": "10.0.0.0/8" }]);
    world.accepts(entry(json!({ "Kind": "network-intentions", "Name": "db", "Sources": sources })));

    for (service, address, port, bits) in [
        ("db", "10.1.0.1", Some(80), Some(16)),
        ("db", "::ffff:10.1.0.1", Some(80), Some(16)),
        ("db", "10.1.0.1", Some(81), Some(8)),
        ("db", "10.1.0.1", None, Some(8)),
        ("db", "192.0.2.1", Some(80), None),
        ("api", "10.1.0.1", Some(80), None),
    ] {
        let rule = world.view().admitting_network(&service.into(), address.parse().unwrap(), port);
        assert_eq!(rule.map(|rule| rule.network.bits()), bits, "{service} {address} {port:?}");
    }
}

#[test]
fn each_namespace_has_one_trial_at_a_time() {
    let running = |world: &World| {
        ["db", "shop/db"].map(|service| world.view().trial_of(&service.into()).map(|trial| trial.create_index))
    };
    let mut world = cluster(TEAMS - 1);
    world.accepts(trial("db"));
    let first = world.index();
    world.refuses(trial("shop/db"), &format!("trial {first} is still running"));

    world.accepts(Command::Level(TEAMS));
    world.accepts(trial("shop/db"));
    let second = world.index();
    world.refuses(trial("shop/api"), &format!("trial {second} is still running"));
    assert_eq!(running(&world), [Some(first), Some(second)]);

    for (ended, left) in [(second, [Some(first), None]), (first, [None, None])] {
        assert!(world.wakes(Command::TrialEnd(ended), Topic::Trial));
        assert_eq!(running(&world), left);
    }
}

fn with_intentions() -> World {
    let mut world = cluster(LEVEL);
    world.accepts(intentions("*", &[("web", "allow")]));
    world.accepts(intentions("api", &[("web", "deny")]));
    world.accepts(entry(json!({ "Kind": "service-intentions", "Name": "db", "Sources": [
        { "Name": "*", "Action": "deny" },
        { "Name": "pay", "Peer": "west", "Action": "allow" },
        { "Name": "web", "Action": "allow" },
        { "Name": "job", "Action": "deny", "Audit": true },
    ] })));
    world
}

pub(super) fn pairs(intentions: &[Intention]) -> Vec<String> {
    let mut pairs = Vec::new();
    for Intention { source_peer, source, destination, .. } in intentions {
        let separator = if source_peer.is_empty() { "" } else { ":" };
        pairs.push(format!("{source_peer}{separator}{source} => {destination}"));
    }
    pairs
}

fn trial(service: &str) -> Command {
    let tried = TrialService {
        intentions: Vec::new(),
        keeps_intentions: false,
        is_http: false,
        becomes_strict: false,
        networks: None,
    };
    Command::TrialStart(Box::new(Trial {
        services: [(service.into(), tried)].into(),
        default_policy: None,
        outside: [].into(),
        remembered: None,
        based_on: 0,
        since: Timestamp(0),
        until: EXPIRY,
    }))
}
