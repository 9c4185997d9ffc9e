//! Calls from `web` to instances whose agent is silent. Each instance has its own node, whose number is also its port.

use std::collections::BTreeSet;
use std::sync::Arc;

use prost::Message;
use serde_json::{Value, json};
use weft_mesh::mesh_gateways::GatewayMode;
use weft_mesh::plan::ListenerForm;
use weft_mesh::{ProxyId, endpoints, last_resort};
use weft_model::acl::{MachineGrant, MachineOp, MachineRequest, SecretHash};
use weft_model::catalog::{Node, ServiceKind};
use weft_model::command::Target as Deregistered;
use weft_model::datacenter::{FederationOp, OtherDatacenter};
use weft_model::discovery_chain::Target;
use weft_model::health::CheckStatus::{Critical, Passing, Warning};
use weft_model::health::{Check, CheckStatus, NODE_MAINTENANCE, SERF_HEALTH};
use weft_model::intention::DefaultPolicy::Allow;
use weft_model::registration::ServiceDefinition;
use weft_model::replication::{Change, Feed, Listing, Origin, Replication, Row};
use weft_model::revocation::{Holder, RevocationOp, RevokedHolder};
use weft_model::settings::Release;
use weft_model::{Command, Timestamp, feature};
use weft_policy::explain::{Question, answer};
use weft_proto::envoy::core::HealthStatus;
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_state::{State, StateView};
use weft_xds::resources::{ProxyCompiler, SharedResources};
use weft_xds::set::ResourceType;

use super::authority;
use super::on_demand::entry;
use super::world::{replay, shared, step};

const OWN_CHECK: &str = "application";
const LATER: Timestamp = Timestamp(3600 * 1_000_000_000);

#[test]
fn silent_instances_get_calls_only_while_none_is_healthy() {
    let mut world = World::new(Release::CURRENT);
    assert_eq!(world.after(silence(2)), "3");
    assert_eq!(world.after(silence(3)), "2 3 last");
    assert_eq!(world.assignments(ListenerForm::LATEST), ["api: 2 healthy of 2"]);

    let count = endpoints::count(&world.view(), &"dc1".into(), &target("api", "dc1"));
    assert_eq!((count.healthy, count.last_resort, count.all), (0, Some(2), 2));

    assert_eq!(world.after(check(2, SERF_HEALTH, Passing)), "2");
}

#[test]
fn failed_checks_maintenance_removal_and_revocation_still_exclude() {
    let removal = Command::Deregister { node: "n2".into(), target: Deregistered::Node };
    for exclusion in [check(2, OWN_CHECK, Critical), check(2, NODE_MAINTENANCE, Critical), removal, revocation()] {
        assert_eq!(World::silent(Release::CURRENT).after(exclusion), "3 last");
    }
}

#[test]
fn a_revocation_spares_the_successor_of_its_machine() {
    let mut world = World::silent(Release::CURRENT);
    world.after(revocation());

    let secret = SecretHash([1; 32]);
    let grant = MachineGrant { secret, expires: LATER, ..MachineGrant::default() };
    world.after(MachineOp::Invite { node: "n2".into(), grant }.into());

    let request = MachineRequest { node: "n2".into(), root: "1".into(), agent_token: secret, ..Default::default() };
    let accessor = "00000000-0000-0000-0000-000000000009".parse().unwrap();
    let join = MachineOp::Join { secret, request, accessor, datacenter: "dc1".into() };
    assert_eq!(world.after(join.into()), "2 3 last");
}

#[test]
fn a_warning_excludes_only_from_a_subset_with_only_passing() {
    let mut world = World::silent(Release::CURRENT);
    world.after(entry("service-resolver", "api", json!({ "Subsets": { "good": { "OnlyPassing": true } } })));
    assert_eq!(world.after(check(2, OWN_CHECK, Warning)), "2 3 last");

    let subset = Target { subset: "good".into(), ..target("api", "dc1") };
    assert_eq!(world.called(&subset, GatewayMode::None), "3 last");
}

#[test]
fn the_choice_of_a_service_overrides_the_setting() {
    let choose = |is_on: bool| entry("service-defaults", "api", json!({ "LastResort": is_on }));

    let mut upgraded = World::silent(Release::V0_4);
    assert_eq!(upgraded.after(Command::Level(feature::LEVEL)), "");
    let adoption = entry("cluster-defaults", "global", json!({ "Settings": { "adaptive_resilience": true } }));
    assert_eq!(upgraded.after(adoption), "2 3 last");
    assert_eq!(upgraded.after(choose(false)), "");

    let mut new = World::silent(Release::CURRENT);
    assert_eq!(new.after(entry("mesh", "mesh", json!({ "ConsulDefaults": true }))), "");
    assert_eq!(new.after(choose(true)), "2 3 last");
}

#[test]
fn a_healthy_failover_target_comes_first() {
    let mut world = World::silent(Release::CURRENT);
    world.after(sidecar(4, "backup"));
    world.after(entry("proxy-defaults", "global", json!({ "Config": { "protocol": "grpc" } })));
    world.after(entry("service-resolver", "api", json!({ "Failover": { "*": { "Service": "backup" } } })));

    for form in [ListenerForm::LATEST, ListenerForm::BuiltInProxy] {
        assert_eq!(world.assignments(form), ["api: 0 healthy of 2", "backup: 1 healthy of 1"]);
    }
    assert_eq!(
        world.assignments(ListenerForm::Proxyless),
        ["api: 0 healthy of 0", "backup: 1 healthy of 1", "panic~api: 2 healthy of 2", "panic~backup: 1 healthy of 1"]
    );
    assert_eq!(world.explained_service(), "backup");

    world.after(silence(4));
    assert_eq!(world.explained_service(), "api");

    world.after(entry("service-defaults", "api", json!({ "LastResort": false })));
    assert_eq!(world.explained_service(), "backup");
}

#[test]
fn a_terminating_gateway_calls_silent_instances() {
    let mut world = World::new(Release::CURRENT);
    world.after(register(4, json!({ "Name": "legacy" })));
    world.after(silence(4));
    assert_eq!(ports(&endpoints::outside_mesh(&world.view(), &target("legacy", "dc1"))), "4 last");
}

#[test]
fn one_silent_hop_makes_a_remote_target_a_last_resort() {
    let gateway = |node| register(node, json!({ "Kind": "mesh-gateway", "Name": "gateway" }));
    for (silent_node, expected) in
        [(5, ["7", "6", "5 last"]), (6, ["7", "6 last", "5 last"]), (7, ["7 last", "6 last", "5 last"])]
    {
        let mut world = World::new(Release::CURRENT);
        world.after(gateway(5));
        world.after(silence(silent_node));
        world.import(&replay(&[gateway(6), sidecar(7, "api"), silence(silent_node)]));

        let modes = [GatewayMode::None, GatewayMode::Remote, GatewayMode::Local];
        assert_eq!(modes.map(|mode| world.called(&target("api", "dc2"), mode)), expected);
    }
}

#[test]
fn only_a_peer_offers_a_last_resort_by_the_output_of_a_check() {
    let peer = Origin::Peer("east".into());
    for (output, origin, expected) in [
        (last_resort::PEER_OUTPUT, Some(&peer), true),
        (last_resort::PEER_OUTPUT, None, false),
        ("", Some(&peer), false),
    ] {
        let mut world = World::new(Release::CURRENT);
        world.after(Command::UpdateCheck {
            node: "n2".into(),
            check: OWN_CHECK.into(),
            status: Critical,
            output: output.into(),
        });

        let instances = world.view().connect_instances(&"api".into());
        assert_eq!(last_resort::applies(&world.view(), origin, &"api".into(), &instances[0]), expected);
    }
}

/// One cache serves all states, so that a missing topic shows as a stale answer.
struct World {
    state: State,
    shared: Arc<SharedResources>,
}

impl World {
    fn new(release: Release) -> Self {
        let ca = Command::CaUpdate { expected_modify_index: 0, ca: Box::new(authority::fixed()) };
        let upstream = json!({ "DestinationName": "api", "LocalBindPort": 9191 });
        let proxy = json!({ "DestinationServiceName": "web", "LocalServicePort": 80, "Upstreams": [upstream] });
        let web = register(1, json!({ "Kind": "connect-proxy", "Name": "web-proxy", "Proxy": proxy }));

        let state = replay(&[Command::Level(release.level()), ca, web, sidecar(2, "api"), sidecar(3, "api")]);
        Self { state, shared: shared(Allow) }
    }

    fn silent(release: Release) -> Self {
        let mut world = Self::new(release);
        world.after(silence(2));
        world.after(silence(3));
        world
    }

    fn view(&self) -> StateView<'_> {
        StateView::new(&self.state)
    }

    /// Applies a command, and returns the endpoints of `api`.
    fn after(&mut self, command: Command) -> String {
        self.state = step(&self.state, self.state.index() + 1, command).0;
        self.called(&target("api", "dc1"), GatewayMode::None)
    }

    fn called(&self, target: &Target, mode: GatewayMode) -> String {
        ports(&self.shared.mesh().endpoints_through(&self.view(), target, mode).value)
    }

    /// Copies the gateway and the instance of `api` from dc2.
    fn import(&mut self, source: &State) {
        let dc2 =
            OtherDatacenter { name: "dc2".into(), cluster: "dc2".into(), primary: "dc1".into(), ..Default::default() };
        self.after(FederationOp::Add(dc2).into());

        let view = StateView::new(source);
        let rows = [
            Row::Instance(Listing::MeshGateways, view.instances_of(ServiceKind::MeshGateway)[0].exported()),
            Row::Instance(Listing::Connect("api".into()), view.connect_instances(&"api".into())[0].exported()),
        ];
        let feed = Feed::Instances(Origin::Datacenter("dc2".into()));
        let copy =
            Replication { feed, after: 0, source_index: Some(source.index()), changes: rows.map(Change::Set).into() };
        self.after(FederationOp::Replicate(copy).into());
    }

    fn assignments(&self, form: ListenerForm) -> Vec<String> {
        let web = ProxyId { node: "n1".into(), id: "web-proxy".into() };
        let mut compiler = ProxyCompiler::new(self.shared.clone(), web).without_leaf().with_listeners(form);
        assert!(compiler.update(&self.state, &BTreeSet::new()).resources);

        let mut lines = Vec::new();
        for resource in compiler.resources().unwrap().iter(ResourceType::ClusterLoadAssignment) {
            let assignment = ClusterLoadAssignment::decode(resource.body().clone()).unwrap();
            let name = assignment.cluster_name.split('.').next().unwrap().replace("failover-target~", "");
            let hosts: Vec<_> = assignment.endpoints.iter().flat_map(|group| &group.lb_endpoints).collect();
            let healthy = hosts.iter().filter(|host| host.health_status != i32::from(HealthStatus::Unhealthy)).count();
            lines.push(format!("{name}: {healthy} healthy of {}", hosts.len()));
        }
        lines.sort();
        lines
    }

    fn explained_service(&self) -> String {
        let found = answer(self.shared.mesh(), &self.view(), Question::new(&"web".into(), &"api".into()));
        found.legs().next().unwrap().call.target.service.to_string()
    }
}

fn ports(endpoints: &endpoints::Endpoints) -> String {
    let mut words: Vec<_> = endpoints.list.iter().map(|endpoint| endpoint.port.to_string()).collect();
    if endpoints.is_last_resort {
        words.push("last".to_owned());
    }
    words.join(" ")
}

fn target(service: &str, datacenter: &str) -> Target {
    Target { service: service.into(), datacenter: datacenter.into(), ..Target::default() }
}

fn sidecar(node: u8, service: &str) -> Command {
    register(node, json!({ "Kind": "connect-proxy", "Name": "proxy", "Proxy": { "DestinationServiceName": service } }))
}

/// Registers an instance whose checks all pass.
pub(super) fn register(number: u8, mut service: Value) -> Command {
    let node = Node { name: format!("n{number}").into(), address: format!("10.0.0.{number}"), ..Node::default() };
    service["Port"] = number.into();
    service["Check"] = json!({ "CheckID": OWN_CHECK, "TTL": "1h", "Status": "passing" });

    let definition: ServiceDefinition = serde_json::from_value(service).unwrap();
    let mut registration = definition.into_registration(&node, (21000, 21255), true).unwrap();
    registration.skip_node_update = false;
    for id in [SERF_HEALTH, NODE_MAINTENANCE] {
        let own = registration.checks[0].clone();
        registration.checks.push(Check { id: id.into(), service_id: "".into(), service_name: "".into(), ..own });
    }
    Command::Register(Box::new(registration))
}

pub(super) fn silence(node: u8) -> Command {
    check(node, SERF_HEALTH, Critical)
}

pub(super) fn check(node: u8, id: &str, status: CheckStatus) -> Command {
    Command::UpdateCheck { node: format!("n{node}").into(), check: id.into(), status, output: String::new() }
}

fn revocation() -> Command {
    let row = RevokedHolder {
        services: vec!["api".into()],
        subject: "machine n2".into(),
        until: LATER,
        ..Default::default()
    };
    RevocationOp::Merge(vec![(Holder::new(1), Arc::new(row))]).into()
}
