//! What each kind of change costs, in counts: the same in a mesh that is ten times as large.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};
use weft_mesh::ProxyId;
use weft_mesh::plan::ListenerForm;
use weft_mesh::revoked::RevokedForm;
use weft_model::Command;
use weft_model::catalog::Node;
use weft_model::config_entry::ConfigEntry;
use weft_model::intention::DefaultPolicy;
use weft_model::registration::ServiceDefinition;
use weft_state::{State, StateView};
use weft_xds::resources::{ProxyCompiler, SharedResources};
use weft_xds::set::ResourceType;

use super::authority;
use super::world::{shared, step};

const INSTANCES: usize = 3;

#[derive(Debug, Default, PartialEq)]
struct Cost {
    woken: usize,
    plans: u64,
    builds: u64,
    bytes: usize,
}

/// Services in a ring: each calls the next two.
struct Ring {
    services: usize,
    is_transparent: bool,
    state: State,
    cache: Arc<SharedResources>,
    streams: Vec<ProxyCompiler>,
}

fn write(document: Value) -> Command {
    Command::ConfigUpsert { entry: Box::new(ConfigEntry::decode(document).unwrap()), cas: None }
}

fn defaults(timeout: u64) -> Command {
    let config = json!({ "protocol": "http", "local_connect_timeout_ms": timeout });
    write(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config }))
}

fn allow(to: usize, from: &[usize]) -> Command {
    let sources: Vec<_> = from.iter().map(|from| json!({ "Name": format!("s{from}"), "Action": "allow" })).collect();
    write(json!({ "Kind": "service-intentions", "Name": format!("s{to}"), "Sources": sources }))
}

impl Ring {
    fn new(services: usize, is_transparent: bool) -> Self {
        let cache = shared(DefaultPolicy::Deny);
        let mut ring = Self { services, is_transparent, state: State::default(), cache, streams: Vec::new() };
        ring.cost(Command::Level(weft_model::settings::Release::V0_2.level()));
        ring.cost(Command::CaUpdate { expected_modify_index: 0, ca: Box::new(authority::fixed()) });
        ring.cost(defaults(1000));
        let all = || (0..services).flat_map(|service| (0..INSTANCES).map(move |instance| (service, instance)));
        for (service, instance) in all() {
            ring.cost(ring.register(service, instance, "passing"));
            ring.cost(allow((service + 2) % services, &[service, (service + 1) % services]));
        }
        ring.streams = all().map(|(service, instance)| ring.connect(&ring.cache, service, instance)).collect();
        ring
    }

    fn callees(&self, service: usize) -> [String; 2] {
        [1, 2].map(|next| format!("s{}", (service + next) % self.services))
    }

    fn register(&self, service: usize, instance: usize, status: &str) -> Command {
        let name = format!("n{service}-{instance}").as_str().into();
        let address = format!("10.0.{service}.{instance}");
        let node = Node { name, address: address.clone(), datacenter: "dc1".into(), ..Node::default() };
        let upstream = |(name, port)| json!({ "DestinationName": name, "LocalBindPort": port });
        let upstreams: Vec<_> = self.callees(service).into_iter().zip(5000..).map(upstream).collect();
        let proxy =
            if self.is_transparent { json!({ "Mode": "transparent" }) } else { json!({ "Upstreams": upstreams }) };
        let check = json!({ "CheckID": status, "TTL": "1h", "Status": status });
        let definition = json!({
            "ID": "app", "Name": format!("s{service}"), "Address": address, "Port": 80,
            "Connect": { "SidecarService": { "Port": 20_000 + instance, "Proxy": proxy, "Check": check } },
        });
        let definition: ServiceDefinition = serde_json::from_value(definition).unwrap();
        Command::Register(Box::new(definition.into_registration(&node, (21000, 21255), true).unwrap()))
    }

    fn connect(&self, cache: &Arc<SharedResources>, service: usize, instance: usize) -> ProxyCompiler {
        let id = ProxyId { node: format!("n{service}-{instance}").as_str().into(), id: "app-sidecar-proxy".into() };
        let mut stream = ProxyCompiler::new(cache.clone(), id)
            .without_leaf()
            .with_listeners(ListenerForm::BuiltInProxy)
            .with_revoked_form(RevokedForm::List);
        let view = StateView::new(&self.state);
        let address = |name: String| view.mesh_destination(&name.as_str().into()).virtual_ip.unwrap();
        stream.ask(self.callees(service).map(address).into_iter().collect());
        assert!(stream.update(&self.state, &BTreeSet::new()).resources);
        stream
    }

    fn cost(&mut self, command: Command) -> Cost {
        let plans = self.cache.plans();
        let builds = self.cache.builds();
        let mut cost = Cost::default();
        let changes = step(&self.state, self.state.index() + 1, command);
        self.state = changes.0;
        for stream in self.streams.iter_mut().filter(|stream| !stream.topics().is_disjoint(&changes.1.0)) {
            let before = stream.compiled().clone();
            let _ = stream.update(&self.state, &stream.topics().intersection(&changes.1.0).cloned().collect());
            let after = stream.compiled();
            let sent = ResourceType::all()
                .flat_map(|of| before.changed(after, of).filter_map(move |name| after.get(of, name)));
            cost.bytes += sent.map(|resource| resource.body().len()).sum::<usize>();
            cost.woken += 1;
        }
        Cost { plans: self.cache.plans() - plans, builds: self.cache.builds() - builds, ..cost }
    }

    fn assert_current(&self) {
        let fresh = shared(DefaultPolicy::Deny);
        for (position, stream) in self.streams.iter().enumerate() {
            assert_eq!(
                stream.resources(),
                self.connect(&fresh, position / INSTANCES, position % INSTANCES).resources()
            );
        }
    }
}

#[test]
fn a_change_of_one_service_costs_the_same_in_a_mesh_of_ten_times_the_size() {
    for is_transparent in [false, true] {
        let [small, large] = [8, 80].map(|services| {
            let mut ring = Ring::new(services, is_transparent);
            let routes = json!([{ "Match": { "HTTP": { "PathPrefix": "/a" } } }]);
            let changes = [
                ("health", ring.register(4, 0, "critical")),
                ("instance", ring.register(4, INSTANCES, "passing")),
                ("resolver", write(json!({ "Kind": "service-resolver", "Name": "s4", "ConnectTimeout": "9s" }))),
                ("router", write(json!({ "Kind": "service-router", "Name": "s4", "Routes": routes }))),
                (
                    "service-defaults",
                    write(json!({ "Kind": "service-defaults", "Name": "s4", "LocalRequestTimeoutMs": 7 })),
                ),
                ("intention", allow(4, &[0, 2, 3])),
                ("revocation", allow(4, &[2])),
            ];
            let costs = changes.map(|(kind, command)| (kind, ring.cost(command)));
            assert_eq!(ring.cost(ring.register(200, 0, "passing")), Cost::default(), "a new service");
            ring.assert_current();
            costs
        });
        assert_eq!(small, large);
        for (kind, cost) in small {
            assert!(cost.bytes > 0 && cost.woken <= 3 * INSTANCES && cost.plans <= 3, "{kind}: {cost:?}");
        }
    }
}

#[test]
fn a_change_for_all_proxies_plans_each_service_once_and_builds_only_what_differs() {
    for services in [8, 80] {
        let mut ring = Ring::new(services, false);
        assert_eq!(ring.cache.plans(), services as u64);
        let Cost { plans, builds, .. } = ring.cost(defaults(2000));
        assert_eq!((plans, builds), (services as u64, 1), "proxy-defaults");
        let mut ca = authority::fixed();
        ca.roots[0].root_cert.push_str("another root");
        let Cost { plans, builds, woken, .. } =
            ring.cost(Command::CaUpdate { expected_modify_index: 2, ca: Box::new(ca) });
        // The plain roots, and for each service those with the revoked holders that concern it.
        assert_eq!((plans, builds, woken), (0, 1 + services as u64, services * INSTANCES), "roots");
        ring.assert_current();
    }
}

#[test]
fn the_addresses_of_a_proxy_with_all_destinations_cost_no_plan() {
    let mut ring = Ring::new(8, true);
    let config = json!({ "protocol": "http", "transparent_destinations": "all" });
    ring.cost(write(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config })));
    let plans = ring.cache.plans();
    ring.streams[0].ask([].into());
    assert!(!ring.streams[0].update(&ring.state, &BTreeSet::new()).resources && ring.cache.plans() == plans);
    ring.cost(defaults(1000));
    assert_ne!(ring.streams[0].topics().iter().count(), ring.streams[1].topics().iter().count());
}
