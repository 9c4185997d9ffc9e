//! The content of revocations, the lists that are made of them, and the connections that they close.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use weft_model::acl::Token;
use weft_model::ca::{CaState, Revocation};
use weft_model::datacenter::{Federation, FederationOp};
use weft_model::feature::{LEVEL, REVOCATION_ROWS};
use weft_model::intention::DefaultPolicy;
use weft_model::replication::{Change, Feed, Row, RowKey};
use weft_model::revocation::{CLOCK_ERROR, Closes, Deletion, Issued, RevocationOp, RevokedHolder};
use weft_model::{Command, ServiceName, Timestamp, Topic};
use weft_state::State;
use weft_state::holders::{holder, holder_text};
use weft_state::revoked::{OWN_REVOCATIONS, keeps_connections};

use super::denied_callers::has_just_lost_caller;
use super::support::{JOINED, create, default_policy, entry, grant, intentions, revoke, token};
use crate::datacenters::replicate;
use crate::revoked::{EXPIRY, change_ca, cluster, id, issue, member, root};
use crate::support::register;
use crate::support::sessions::World;

/// The first eight bytes of the SHA-256 digest of the root ID `first`. Datacenters exchange this number.
const FIRST_ROOT: u64 = 0xa793_7b64_b8ca_a58f;

#[test]
fn a_deletion_adds_the_leaves_of_other_datacenters_only_for_a_global_token() {
    let later = EXPIRY.plus(Duration::from_secs(1));
    for (local, services, until) in [(true, vec!["web"], EXPIRY), (false, vec!["api", "web"], later)] {
        let mut world = cluster(LEVEL);
        world.accepts(create(Token { local, ..token(1) }));
        world.accepts(issue(1, "web"));

        let elsewhere = Some(Issued { services: ["api".into()].into(), until: later });
        let deletion = RevocationOp::Delete { deletion: Deletion::Token(id(1)), closes: Closes::Tcp, elsewhere };
        world.accepts_at(JOINED, deletion);

        let expected = RevokedHolder { until: until.plus(CLOCK_ERROR), closes: Closes::Tcp, ..row(&services) };
        assert_eq!(world.state.revocation(holder(id(1))), Some(&expected));
        assert_eq!(world.state.trust_changed_at(), world.index());
    }
}

#[test]
fn the_row_of_a_replaced_machine_names_the_machine() {
    let mut world = cluster(LEVEL);
    world.join_machine("n1", 1, &[]);
    world.accepts(issue(1, "web"));
    world.join_machine("n1", 2, &[]);

    let expected = RevokedHolder { subject: "machine n1".into(), until: EXPIRY.plus(CLOCK_ERROR), ..row(&["web"]) };
    assert_eq!(world.state.revocation(holder(id(1))), Some(&expected));
}

#[test]
fn the_list_has_the_newest_rows_that_revoke_certificates() {
    let mut world = cluster(LEVEL);
    world.accepts(merge(1, row(&["web"])));
    world.accepts(merge(2, RevokedHolder { at: Timestamp(600), subject: "machine n1".into(), ..row(&["web"]) }));
    world.accepts(merge(3, RevokedHolder { at: Timestamp(700), ..row(&[]) }));

    let older = (holder_text(id(1)), Revocation { subject: format!("token {}", id(1)), ..listed(EXPIRY) });
    let newer = (holder_text(id(2)), Revocation { subject: "machine n1".into(), ..listed(EXPIRY) });
    assert_eq!(world.state.revocation_list(2), [older, newer.clone()].into());
    assert_eq!(world.state.revocation_list(1), [newer].into());
    assert_eq!([1, 3].map(|number| world.state.is_revoked(holder(id(number)))), [true, false]);
    assert_eq!(world.state.revocations_keeping_connections(), 2);
}

#[test]
fn holders_are_found_by_service_also_after_a_restart() {
    let mut world = cluster(LEVEL);
    for (number, service) in [(1, "web"), (2, "api"), (3, "shop/web"), (4, "*/*")] {
        world.accepts(merge(number, row(&[service])));
    }
    world.state = State::decode(&world.state.encode()).unwrap();

    for (name, expected) in [("db", vec!["*/*"]), ("web", vec!["*/*", "web"]), ("*", vec!["*/*", "api", "web"])] {
        let found = world.view().revoked_holders(&BTreeSet::from([&name.into()]));
        assert_eq!(Vec::from_iter(found.keys().map(ServiceName::as_str)), expected);
    }
    assert!(world.view().revoked_holders(&BTreeSet::new()).is_empty());
}

#[test]
fn a_revocation_wakes_only_the_readers_of_its_services() {
    for (service, wakes) in [("web", true), ("*/*", true), ("api", false)] {
        let mut world = cluster(LEVEL);
        let view = world.view();
        assert!(view.revoked_holders(&BTreeSet::from([&"web".into()])).is_empty());
        let topics = view.into_topics();

        assert_eq!(!world.apply(merge(1, row(&[service]))).changed.0.is_disjoint(&topics), wakes, "{service}");
        assert!(!world.wakes(merge(1, row(&[service])), OWN_REVOCATIONS));
    }
}

#[test]
fn only_selected_rows_that_have_closed_less_are_raised() {
    let mut world = cluster(LEVEL);
    world.accepts(merge(1, row(&["web"])));
    world.accepts(merge(2, row(&["api"])));
    world.accepts(merge(3, RevokedHolder { closes: Closes::Tcp, ..row(&["web"]) }));
    world.accepts(merge(4, RevokedHolder { closes: Closes::All, ..row(&["web"]) }));
    // A row with services and without a time comes from the list of the CA, which has closed all connections.
    world.accepts(merge(5, RevokedHolder { at: Timestamp(0), ..row(&["web"]) }));

    let raised = world.state.revocations_raised_to(Closes::Tcp, &|row| row.services[0] == "web");
    assert_eq!(raised, [(holder(id(1)), Arc::new(RevokedHolder { closes: Closes::Tcp, ..row(&["web"]) }))]);
    assert!(keeps_connections(&row(&["web"]).for_peer()));
}

#[test]
fn a_revocation_closes_connections_only_at_the_services_that_admit_its_holder() {
    for closes in [Closes::Nothing, Closes::Tcp, Closes::All] {
        for policy in [DefaultPolicy::Allow, DefaultPolicy::Deny] {
            let mut world = cluster(LEVEL);
            for service in ["allows", "denies", "grants", "other"] {
                world.accepts(register("n1", service, service));
            }
            let destination = json!({ "Addresses": ["example.com"], "Port": 443 });
            world.accepts(entry(json!({ "Kind": "service-defaults", "Name": "external", "Destination": destination })));
            world.accepts(default_policy(policy));
            world.accepts(intentions("allows", &[("api", "deny"), ("web", "allow")]));
            world.accepts(intentions("denies", &[("api", "allow"), ("web", "deny")]));
            world.accepts(entry(grant("debug", "web", "grants", 10)));

            world.accepts(issue(1, "web"));
            world.accepts(revoke(1, closes));

            let by_default = if policy == DefaultPolicy::Allow { closes } else { Closes::Nothing };
            let closed = ["allows", "grants", "denies", "other", "external"].map(|name| just_closed(&world, name));
            assert_eq!(closed, [closes, closes, Closes::Nothing, by_default, by_default]);
        }
    }
}

#[test]
fn a_row_closes_connections_again_only_for_further_services_or_protocols() {
    let mut world = cluster(LEVEL);
    world.accepts(register("n1", "db", "db"));

    for (time, service, closes, expected) in [
        (1, "web", Closes::Tcp, Closes::Tcp),
        (2, "web", Closes::Tcp, Closes::Nothing),
        (3, "api", Closes::Tcp, Closes::Tcp),
        (4, "api", Closes::All, Closes::All),
    ] {
        world.accepts(merge(1, RevokedHolder { at: Timestamp(time), closes, ..row(&[service]) }));
        assert_eq!(just_closed(&world, "db"), expected, "{time}");
    }
}

#[test]
fn a_listed_holder_changes_its_row_only_if_it_lasts_longer() {
    for (extension, is_merged) in [(-1, false), (0, false), (1, true)] {
        let until = Timestamp(EXPIRY.0 + extension);
        let mut world = cluster(LEVEL);
        world.accepts(merge(1, row(&["api"])));

        change_ca(&mut world, |ca| ca.revoked = [(holder_text(id(1)), listed(until))].into());
        let expected = if is_merged { RevokedHolder { until, ..row(&["api", "web"]) } } else { row(&["api"]) };
        assert_eq!(world.state.revocation(holder(id(1))), Some(&expected));
    }
}

#[test]
fn a_row_outlasts_the_distrust_of_its_root_by_at_most_a_minute() {
    let end = JOINED.plus(Duration::from_secs(60));
    let mut world = member("dc2");
    for (number, until) in [(1, EXPIRY), (2, end), (3, Timestamp(600))] {
        world.accepts(merge(number, RevokedHolder { until, ..row(&["web"]) }));
    }

    let stored = world.view().ca().unwrap();
    let revoked = [("first".to_owned(), listed(EXPIRY))].into();
    let ca = Box::new(CaState { roots: vec![root("second")], revoked, ..CaState::clone(&stored.value) });
    world.accepts_at(JOINED, Command::CaUpdate { expected_modify_index: stored.modify_index, ca });
    world.accepts(merge(4, row(&["web"])));

    let ends = [1, 2, 3, 4].map(|number| world.state.revocation(holder(id(number))).map(|row| row.until));
    assert_eq!(ends, [Some(end), Some(end), Some(Timestamp(600)), None]);
    assert_eq!(Vec::from_iter(world.state.revocation_list(10).into_keys()), ["first"]);
    assert_eq!(world.state.revocations_keeping_connections(), 0);
    assert_eq!(undelivered(&world), [2, 3].map(|number| holder_text(id(number))));
}

#[test]
fn a_secondary_delivers_a_row_that_its_primary_has_lost_unless_it_has_ended() {
    for (now, count) in [(Timestamp(EXPIRY.0 - 1), 1), (EXPIRY, 0)] {
        let mut world = member("dc2");
        world.copies([Row::Revocation(holder(id(1)), Arc::new(row(&["web"])))]);
        assert!(undelivered(&world).is_empty());

        let removal = vec![Change::Remove(RowKey::Revocation(holder(id(1))))];
        world.accepts_at(now, replicate(&world, Feed::Primary("dc1".into()), removal));
        assert_eq!(undelivered(&world).len(), count);
    }
}

#[test]
fn an_older_primary_confirms_a_row_in_its_list() {
    let mut world = member("dc2");
    world.accepts(merge(1, row(&["web"])));
    world.accepts(merge(2, row(&["web"])));

    let revoked = [(holder_text(id(1)), listed(EXPIRY))].into();
    world.copies([Row::Roots(Arc::new(CaState { revoked, ..CaState::default() }))]);
    assert_eq!(undelivered(&world), [holder_text(id(2))]);
}

#[test]
fn the_upgrade_to_rows_wakes_the_streams_to_other_clusters_once() {
    for topic in [Topic::Datacenters, Topic::Peerings] {
        assert!(!cluster(REVOCATION_ROWS - 1).wakes(Command::Level(REVOCATION_ROWS), topic.clone()));

        let mut world = cluster(REVOCATION_ROWS - 1);
        let federation = Federation { own: "dc1".into(), primary: "dc1".into(), ..Federation::default() };
        world.accepts(FederationOp::Set { federation, expected: None });
        world.peer_with_west();

        assert!(world.wakes(Command::Level(REVOCATION_ROWS), topic.clone()));
        assert!(!world.wakes(Command::Level(REVOCATION_ROWS), topic));
    }
}

/// The connections to a service that the last command has closed.
pub(super) fn just_closed(world: &World, service: &str) -> Closes {
    if world.view().last_revoked_caller(&service.into()) == world.index() {
        Closes::All
    } else if has_just_lost_caller(world, service) {
        Closes::Tcp
    } else {
        Closes::Nothing
    }
}

pub(super) fn listed(until: Timestamp) -> Revocation {
    Revocation { services: ["web".into()].into(), subject: String::new(), until }
}

pub(super) fn row(services: &[&str]) -> RevokedHolder {
    RevokedHolder {
        accessor: Some(id(1)),
        services: services.iter().copied().map(ServiceName::from).collect(),
        at: JOINED,
        until: EXPIRY,
        roots: vec![FIRST_ROOT],
        ..RevokedHolder::default()
    }
}

pub(super) fn merge(number: u128, row: RevokedHolder) -> Command {
    RevocationOp::Merge(vec![(holder(id(number)), Arc::new(row))]).into()
}

fn undelivered(world: &World) -> Vec<String> {
    world.state.undelivered_revocations().map(|(holder, ..)| holder.to_string()).collect()
}
