//! The ACL permissions that writes to the catalog need.

use weft_model::acl::{AccessLevel, GlobalResource, NamedResource, Permission};
use weft_model::catalog::{Node, PERMISSIVE_META, Proxy, Service, ServiceKind};
use weft_model::command::Target;
use weft_model::feature::LEVEL;
use weft_model::health::{Check, CheckStatus, SERF_HEALTH};
use weft_model::registration::{Registration, ServiceRegistration};
use weft_model::txn::CatalogVerb;
use weft_model::{Command, TxnOp};
use weft_state::CatalogPermissions;

use crate::revoked::cluster;
use crate::support::check_of;
use crate::support::extras::coordinate;
use crate::support::sessions::World;

const MESH: Permission = Permission::Global(GlobalResource::Mesh, AccessLevel::Write);
const WRITES: [CatalogVerb; 2] = [CatalogVerb::Set, CatalogVerb::Cas { index: 1 }];

#[test]
fn a_writer_needs_all_required_permissions_or_the_sufficient_one() {
    let needs = CatalogPermissions { required: vec![on_service("web"), MESH], sufficient: Some(on_node("n1")) };
    for (held, missing) in [
        (vec![], Some(on_service("web"))),
        (vec![on_service("web")], Some(MESH)),
        (vec![on_service("web"), MESH], None),
        (vec![on_node("n1")], None),
    ] {
        assert_eq!(needs.missing(|permission| held.contains(permission)), missing.as_ref());
    }
}

#[test]
fn a_registration_needs_node_write_for_each_node_that_it_changes() {
    let world = catalog();
    let moved = Node { address: "10.0.0.2".into(), ..node("n1", "id-1") };

    for (node, skip_node_update, names) in [
        (node("n1", "id-1"), false, vec![]),
        (moved.clone(), true, vec![]),
        (moved, false, vec!["n1"]),
        (node("N1", "id-1"), false, vec!["N1", "n1"]),
        (node("n2", "id-2"), false, vec!["n2"]),
        (node("n2", "id-2"), true, vec!["n2"]),
        (node("n2", "id-1"), false, vec!["n2", "n1"]),
    ] {
        let command = Command::Register(Box::new(Registration { node, skip_node_update, ..Registration::default() }));
        assert_eq!(of_command(&world, &command), CatalogPermissions::all(names.into_iter().map(on_node)));
    }
}

#[test]
fn a_transaction_needs_node_write_even_for_an_unchanged_node() {
    let world = catalog();
    for verb in WRITES {
        for (name, names) in [("n1", vec!["n1"]), ("n2", vec!["n2", "n1"])] {
            let op = TxnOp::Node { verb, node: Box::new(node(name, "id-1")) };
            assert_eq!(of_operation(&world, &op), CatalogPermissions::all(names.into_iter().map(on_node)));
        }
    }
}

#[test]
fn an_instance_needs_service_write_for_itself_for_what_it_replaces_and_for_its_traffic() {
    let world = catalog();
    let proxy = Some(Proxy { destination_service_name: "pay".into(), ..Proxy::default() }.into());
    let sidecar = Service { kind: ServiceKind::ConnectProxy, proxy, ..service("web-1", "web") };
    let mut permissive = sidecar.clone();
    permissive.meta.insert(PERMISSIVE_META.into(), "true".into());

    for (service, further) in [
        (service("web-1", "web"), vec![]),
        (service("db-1", "web"), vec![on_service("db")]),
        (sidecar, vec![on_service("pay")]),
        (permissive, vec![on_service("pay"), MESH]),
        (gateway("web"), vec![MESH]),
        (Service { kind: ServiceKind::IngressGateway, ..service("web-1", "web") }, vec![]),
    ] {
        let expected = CatalogPermissions::all([on_service("web")].into_iter().chain(further));
        for verb in WRITES {
            assert_eq!(of_operation(&world, &service_op(verb, service.clone())), expected);
        }
        assert_eq!(of_command(&world, &registration(vec![service], vec![])), expected);
    }
}

#[test]
fn only_a_new_name_of_a_mesh_gateway_needs_mesh_write() {
    let needs_mesh =
        |world: &World, name| of_command(world, &registration(vec![gateway(name)], vec![])).required.contains(&MESH);
    let mut world = catalog();
    world.accepts(registration(vec![gateway("registered")], vec![]));
    world.join_machine("m1", 1, &[("granted", ServiceKind::MeshGateway), ("api", ServiceKind::Typical)]);

    for (name, expected) in [("registered", false), ("granted", false), ("db", true), ("api", true), ("new", true)] {
        assert_eq!(needs_mesh(&world, name), expected, "{name}");
    }

    world.accepts(Command::Deregister { node: "n1".into(), target: Target::Node });
    assert!(!needs_mesh(&world, "registered"), "its agent may return");
}

#[test]
fn a_check_needs_the_permissions_of_its_owner_and_of_the_check_that_it_replaces() {
    let world = catalog();
    for (check, required) in [
        (check("new", ""), vec![on_node("n1")]),
        (check("new", "nosuch"), vec![on_node("n1")]),
        (check("new", "db-1"), vec![on_service("db")]),
        (check("db-alive", ""), vec![on_node("n1"), on_service("db")]),
        (check(SERF_HEALTH, "db-1"), vec![on_service("db"), on_node("n1")]),
    ] {
        let expected = CatalogPermissions::all(required);
        for verb in WRITES {
            assert_eq!(of_operation(&world, &check_op(verb, check.clone())), expected);
        }
        assert_eq!(of_command(&world, &registration(vec![], vec![check])), expected);
    }
}

#[test]
fn the_permission_for_a_new_instance_covers_only_its_own_new_checks() {
    let world = catalog();
    for (check, further) in [
        (check("new", "web-1"), None),
        (check("db-alive", "web-1"), Some(on_service("db"))),
        (check("new", "db-1"), Some(on_service("db"))),
        (check("new", ""), Some(on_node("n1"))),
    ] {
        let needs = of_command(&world, &registration(vec![service("web-1", "web")], vec![check]));
        assert_eq!(needs, CatalogPermissions::all([on_service("web")].into_iter().chain(further)));
    }
}

#[test]
fn a_deregistration_needs_the_permission_of_the_object_or_of_its_node() {
    let world = catalog();
    for (target, required) in [
        (Target::Node, on_node("n1")),
        (Target::Service("db-1".into()), on_service("db")),
        (Target::Service("nosuch".into()), on_node("n1")),
        (Target::Check("db-alive".into()), on_service("db")),
        (Target::Check(SERF_HEALTH.into()), on_node("n1")),
    ] {
        let expected = CatalogPermissions { required: vec![required], sufficient: Some(on_node("n1")) };
        assert_eq!(of_command(&world, &Command::Deregister { node: "N1".into(), target }), expected);
    }
}

#[test]
fn a_deletion_in_a_transaction_is_checked_against_the_stored_object() {
    let world = catalog();
    for verb in [CatalogVerb::Delete, CatalogVerb::DeleteCas { index: 1 }] {
        for (op, required) in [
            (TxnOp::Node { verb, node: Box::new(node("N1", "")) }, on_node("n1")),
            (service_op(verb, service("db-1", "web")), on_service("db")),
            (service_op(verb, service("nosuch", "web")), on_service("web")),
            (check_op(verb, check(SERF_HEALTH, "db-1")), on_node("n1")),
            (check_op(verb, check("db-alive", "")), on_service("db")),
            (check_op(verb, check("nosuch", "db-1")), on_service("db")),
        ] {
            let expected = CatalogPermissions { required: vec![required], sufficient: Some(on_node("n1")) };
            assert_eq!(of_operation(&world, &op), expected, "{op:?}");
        }
    }
}

#[test]
fn check_results_and_coordinates_need_the_permissions_of_their_owners() {
    let world = catalog();
    let result = |check: &str| Command::UpdateCheck {
        node: "n1".into(),
        check: check.into(),
        status: CheckStatus::Critical,
        output: String::new(),
    };
    let coordinates = Command::CoordinatesUpdate(vec![coordinate("N1", 0.0), coordinate("n2", 0.0)]);

    for (command, required) in [
        (result("db-alive"), vec![on_service("db")]),
        (result(SERF_HEALTH), vec![on_node("n1")]),
        (result("nosuch"), vec![]),
        (coordinates, vec![on_node("n1"), on_node("n2")]),
    ] {
        assert_eq!(of_command(&world, &command), CatalogPermissions::all(required));
    }
}

#[test]
fn reads_and_other_commands_are_not_catalog_writes() {
    let world = catalog();
    assert_eq!(world.view().catalog_permissions(&Command::Prune), None);
    assert_eq!(of_operation(&world, &check_op(CatalogVerb::Get, check("db-alive", ""))), CatalogPermissions::default());
}

/// The node `n1` with an agent, and an instance of `db` with a check.
fn catalog() -> World {
    let mut world = cluster(LEVEL);
    world.accepts(registration(vec![service("db-1", "db")], vec![check("db-alive", "db-1"), check(SERF_HEALTH, "")]));
    world
}

fn of_command(world: &World, command: &Command) -> CatalogPermissions {
    let mut needs = world.view().catalog_permissions(command).unwrap();
    needs.required.dedup();
    needs
}

fn of_operation(world: &World, op: &TxnOp) -> CatalogPermissions {
    let mut needs = world.view().operation_permissions(op);
    needs.required.dedup();
    needs
}

fn registration(services: Vec<Service>, checks: Vec<Check>) -> Command {
    let services = services.into_iter().map(|service| ServiceRegistration { service, ..Default::default() }).collect();
    Command::Register(Box::new(Registration { node: node("n1", "id-1"), services, checks, ..Registration::default() }))
}

fn service_op(verb: CatalogVerb, service: Service) -> TxnOp {
    TxnOp::Service { verb, node: "n1".into(), service: Box::new(service) }
}

fn check_op(verb: CatalogVerb, check: Check) -> TxnOp {
    TxnOp::Check { verb, check: Box::new(check) }
}

fn node(name: &str, id: &str) -> Node {
    Node { id: id.into(), name: name.into(), address: "10.0.0.1".into(), ..Node::default() }
}

fn service(id: &str, name: &str) -> Service {
    Service { id: id.into(), name: name.into(), port: 80, ..Service::default() }
}

fn gateway(name: &str) -> Service {
    Service { kind: ServiceKind::MeshGateway, ..service(name, name) }
}

fn check(id: &str, service: &str) -> Check {
    check_of("n1", id, service, CheckStatus::Passing)
}

fn on_node(name: &str) -> Permission {
    Permission::Named(NamedResource::Node, name.into(), AccessLevel::Write)
}

fn on_service(name: &str) -> Permission {
    Permission::Named(NamedResource::Service, name.into(), AccessLevel::Write)
}
