//! The writes after which Envoy has to close the connections to a service.

use serde_json::json;
use weft_model::Command;
use weft_model::config_entry::Kind;
use weft_model::feature::{LEVEL, REVOCATIONS};
use weft_model::intention::DefaultPolicy::{Allow, Deny};

use super::support::{default_policy, entry, grant, intentions, require_jwt};
use crate::revoked::cluster;
use crate::support::sessions::World;

#[test]
fn a_write_counts_only_if_an_allowed_caller_may_now_be_denied() {
    for (policy, before, after, counts) in [
        (Some(Deny), vec![("web", "allow")], vec![("web", "deny")], true),
        (Some(Deny), vec![("web", "deny")], vec![("web", "allow")], false),
        (Some(Deny), vec![("web", "allow")], vec![("api", "allow")], true),
        (Some(Allow), vec![("web", "allow")], vec![("api", "allow")], false),
        (Some(Deny), vec![("web", "deny")], vec![("api", "deny")], false),
        (Some(Allow), vec![("web", "deny")], vec![("api", "deny")], true),
        (Some(Deny), vec![("web", "allow")], vec![("*", "allow")], false),
        (Some(Deny), vec![("*", "allow")], vec![("web", "allow")], true),
        (Some(Deny), vec![("*", "allow")], vec![("*", "allow"), ("web", "deny")], true),
        (Some(Deny), vec![("shop/web", "allow")], vec![("*", "allow")], true),
        (Some(Deny), vec![("shop/web", "allow")], vec![("shop/*", "allow")], false),
        // Without a default policy, each server's configuration may allow or deny.
        (None, vec![("web", "allow")], vec![("api", "allow")], true),
        (None, vec![("web", "deny")], vec![("api", "deny")], true),
        (None, vec![("web", "deny")], vec![("api", "allow")], false),
    ] {
        let mut world = cluster(LEVEL);
        if let Some(policy) = policy {
            world.accepts(default_policy(policy));
        }
        world.accepts(intentions("db", &before));

        world.accepts(intentions("db", &after));
        assert_eq!(has_just_lost_caller(&world, "db"), counts, "{policy:?} {before:?} {after:?}");
        assert!(!has_just_lost_caller(&world, "api"));
    }
}

#[test]
fn a_mesh_wide_denial_spares_the_services_whose_own_intentions_decide() {
    for denial in [default_policy(Deny), intentions("*", &[("*", "deny")])] {
        let mut world = cluster(LEVEL);
        world.accepts(default_policy(Allow));
        world.accepts(intentions("open", &[("*/*", "allow")]));
        world.accepts(intentions("db", &[("job", "deny")]));
        world.accepts(intentions("closed", &[("*", "deny")]));
        let closed_at = world.index();

        world.accepts(denial);
        for (service, index) in [("open", 0), ("closed", closed_at), ("db", world.index()), ("other", world.index())] {
            assert_eq!(world.view().last_revocation(&service.into()), Some(index), "{service}");
        }
    }
}

#[test]
fn the_end_of_a_grant_counts_only_if_it_allowed_all_calls() {
    let one_path = json!([{ "Action": "allow", "HTTP": { "PathPrefix": "/a" } }]);
    for (permissions, counts) in [(json!([]), true), (one_path, false)] {
        let mut world = cluster(LEVEL);
        world.accepts(default_policy(Deny));
        world.accepts(entry(json!({ "Kind": "service-defaults", "Name": "db", "Protocol": "http" })));
        let mut document = grant("debug", "web", "db", 10);
        document["Permissions"] = permissions;
        world.accepts(entry(document));

        world.accepts(Command::ConfigDelete { kind: Kind::Grant, name: "db.debug".into(), cas: None });
        assert_eq!(has_just_lost_caller(&world, "db"), counts);
    }
}

#[test]
fn a_new_jwt_requirement_counts() {
    let mut world = cluster(LEVEL);
    world.accepts(intentions("db", &[("web", "allow")]));

    require_jwt(&mut world);
    assert!(has_just_lost_caller(&world, "db"));
}

#[test]
fn denials_are_recorded_from_their_feature_level_on() {
    let mut world = cluster(REVOCATIONS - 1);
    world.accepts(intentions("db", &[("web", "deny")]));
    assert_eq!(world.view().last_revocation(&"db".into()), None);

    world.accepts(Command::Level(REVOCATIONS));
    assert_eq!(world.view().last_revocation(&"db".into()), Some(0));

    world.accepts(intentions("db", &[("api", "deny")]));
    assert!(has_just_lost_caller(&world, "db"));
}

#[test]
fn a_cut_reaches_the_services_that_its_name_covers() {
    let mut world = cluster(LEVEL);
    for (name, expected) in [
        ("db", [true, false, false]),
        ("*", [true, true, false]),
        ("shop/*", [false, false, true]),
        ("*/*", [true, true, true]),
    ] {
        world.accepts(Command::ConnectionsCut(vec![name.into()]));
        let is_cut = ["db", "api", "shop/db"].map(|service| world.view().last_cut(&service.into()) == world.index());
        assert_eq!(is_cut, expected, "{name}");
    }
}

pub(super) fn has_just_lost_caller(world: &World, service: &str) -> bool {
    world.view().last_revocation(&service.into()) == Some(world.index())
}
