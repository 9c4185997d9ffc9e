//! The route table of an API gateway with many routes: what a change costs, in counts, and that the hosts which are kept
//! between plans are those of a new plan.

use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::prelude::*;
use serde_json::{Value, json};
use weft_mesh::plan::ListenerForm;
use weft_mesh::{ProxyId, Written, review};
use weft_model::Command;
use weft_model::config_entry::{ConfigEntry, Kind};
use weft_model::intention::DefaultPolicy;
use weft_proto::Message as _;
use weft_proto::envoy::kind::fractional_percent::DenominatorType;
use weft_proto::envoy::route::RouteConfiguration;
use weft_proto::envoy::route::route::Action;
use weft_state::{State, StateView, count_queries};
use weft_xds::resources::{ProxyCompiler, SharedResources};
use weft_xds::set::{Resource, ResourceType};

use super::world::{Case, shared, step};
use super::{authority, golden};

#[test]
fn the_built_in_proxy_takes_the_route_tables_of_all_cases() {
    for folder in golden::cases() {
        let case = Case::parse(&std::fs::read_to_string(folder.join("case.json")).unwrap());
        let state = case.state(authority::fixed());
        let of = ResourceType::RouteConfiguration;
        for proxy in case.proxy_ids() {
            let mut stream = ProxyCompiler::new(case.shared(), proxy).with_listeners(ListenerForm::BuiltInProxy);
            let _ = stream.update(&state, &BTreeSet::new());
            for table in stream.compiled().iter(of) {
                assert_eq!(weft_proxy_lite::check_resource(of.kind().type_url, table.body()), Ok(()), "{folder:?}");
            }
        }
    }
}

#[test]
fn a_write_of_one_route_costs_the_same_with_ten_times_the_hosts() {
    let [small, large] = [10, 100].map(|hosts| {
        let mut gateway = Gateway::with((0..hosts * 5).map(|number| route(number, number / 5, number % 3)));
        let commands = [write(route(1000, 4, 0)), write(route(1000, 1000, 7)), delete(Kind::HttpRoute, "r1000")];
        let costs = commands.map(|command| {
            let builds = gateway.cache.builds();
            let (_, queries) = count_queries(|| {
                gateway.apply(command);
                let written = Written::Entry { kind: Kind::HttpRoute, name: "r1000".to_owned() };
                review(gateway.cache.mesh(), &StateView::new(&gateway.state), &written, &|_| true)
            });
            (gateway.cache.builds() - builds, queries)
        });
        gateway.assert_current();
        costs
    });
    assert_eq!(small, large);
    assert_eq!(small[0].0, 2, "one host and its table");
}

#[test]
fn a_mirror_copies_its_share_of_the_requests_that_an_earlier_rule_leaves_over() {
    let router = |name: &str, http: Value| {
        let destination = json!({ "Mirror": [{ "Service": "shadow", "Percent": 10 }] });
        let routes = json!([{ "Match": { "HTTP": http }, "Destination": destination }]);
        json!({ "Kind": "service-router", "Name": name, "Routes": routes })
    };
    let entries = [
        router("first", json!({ "PathPrefix": "/a", "Percent": 20 })),
        router("second", json!({ "PathPrefix": "/a" })),
        json!({
            "Kind": "http-route", "Name": "shop", "Parents": [{ "Name": "edge" }], "Hostnames": ["h0.test"],
            "Meta": { "weft-service-routers": "true" },
            "Rules": [{ "Services": [{ "Name": "first" }] }, { "Services": [{ "Name": "second" }] }],
        }),
    ];
    let gateway = Gateway::with(entries.into_iter());
    gateway.assert_current();

    let encoded = gateway.stream.compiled().get(ResourceType::RouteConfiguration, "8080").unwrap();
    let table = RouteConfiguration::decode(encoded.body().clone()).unwrap();
    let mut fractions = Vec::new();
    for route in table.virtual_hosts.iter().flat_map(|host| &host.routes) {
        let Some(Action::Route(action)) = &route.action else { continue };
        for mirror in &action.request_mirror_policies {
            let fraction = mirror.runtime_fraction.as_ref().unwrap().default_value.as_ref().unwrap();
            fractions.push((fraction.numerator, DenominatorType::try_from(fraction.denominator).unwrap()));
        }
    }

    // The second rule only sees random numbers from 200,000, so 100,000 of a million would copy nothing.
    assert_eq!(fractions, [(10, DenominatorType::Hundred); 2]);
}

#[test]
fn a_percent_match_takes_its_share_of_the_requests_that_an_earlier_rule_leaves_over() {
    let router = |name: &str| {
        let routes = json!([{ "Match": { "HTTP": { "PathPrefix": "/d", "Percent": 50 } } }]);
        json!({ "Kind": "service-router", "Name": name, "Routes": routes })
    };
    let shop = json!({
        "Kind": "http-route", "Name": "shop", "Parents": [{ "Name": "edge" }], "Hostnames": ["h0.test"],
        "Meta": { "weft-service-routers": "true" },
        "Rules": [{ "Services": [{ "Name": "first" }] }, { "Services": [{ "Name": "second" }] }],
    });
    let gateway = Gateway::with([router("first"), router("second"), shop].into_iter());
    gateway.assert_current();

    let encoded = gateway.stream.compiled().get(ResourceType::RouteConfiguration, "8080").unwrap();
    let table = RouteConfiguration::decode(encoded.body().clone()).unwrap();
    let routes = table.virtual_hosts.iter().flat_map(|host| &host.routes);
    let fractions =
        routes.filter_map(|route| route.r#match.as_ref()?.runtime_fraction.as_ref()?.default_value.as_ref());
    assert_eq!(fractions.map(|fraction| fraction.numerator).collect::<Vec<_>>(), [500_000, 750_000]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn kept_hosts_equal_those_of_a_new_plan(changes in prop::collection::vec((0..12, 0..6_usize, 0..3_usize, 0..3_usize), 30)) {
        let mut gateway = Gateway::with((0..6).map(|number| route(number, number % 3, number / 2)));
        for (kind, number, host, service) in changes {
            let before = (gateway.state.clone(), gateway.stream.compiled().clone());
            gateway.apply(change(kind, number, host, service));
            gateway.assert_current();
            if number == 0 {
                // The notices of a write plan the state before it with the same cache.
                assert_eq!(*compile(&gateway.cache, &before.0).compiled(), before.1);
            }
        }
    }
}

fn change(kind: i32, number: usize, host: usize, service: usize) -> Command {
    let name = format!("s{service}");
    let mut route = route(number, host, service);
    match kind {
        0 => return delete(Kind::HttpRoute, &format!("r{number}")),
        1 => return delete(Kind::ServiceRouter, &name),
        2 => {
            let protocol = ["http", "grpc", "tcp"][host];
            return write(json!({ "Kind": "service-defaults", "Name": name, "Protocol": protocol }));
        }
        3 => return write(json!({ "Kind": "service-resolver", "Name": name, "RequestTimeout": format!("{number}s") })),
        4 => {
            let routes = vec![json!({ "Match": { "HTTP": { "PathPrefix": "/a" } } }); host];
            return write(json!({ "Kind": "service-router", "Name": name, "Routes": routes }));
        }
        5 => return write(entry(["", "*.test", "h1.test"][host])),
        6 => return write(json!({ "Kind": "mesh", "ConsulDefaults": host == 0 })),
        7 => route["Rules"][0]["Filters"] = json!({ "JWT": { "Providers": [{ "Name": format!("p{host}") }] } }),
        8 => route["Meta"] = json!({ "weft-service-routers": "true" }),
        9 => route["Hostnames"] = json!(["h0.test", "h1.test"][..host]),
        10 => route["Parents"][0]["Name"] = json!("other"),
        _ => {}
    }
    write(route)
}

struct Gateway {
    state: State,
    cache: Arc<SharedResources>,
    stream: ProxyCompiler,
}

impl Gateway {
    fn with(routes: impl Iterator<Item = Value>) -> Self {
        let defaults = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } });
        let config: Vec<_> = [defaults, entry("")].into_iter().chain(routes).collect();
        let services = json!([{ "Kind": "api-gateway", "Name": "edge", "Port": 8080 }]);
        let nodes = json!([{ "name": "n1", "address": "10.0.0.1", "services": services }]);
        let case = Case::parse(&json!({ "nodes": nodes, "config": config, "proxies": [] }).to_string());
        let state = case.state(authority::fixed());
        let cache = shared(DefaultPolicy::Deny);
        Self { stream: compile(&cache, &state), state, cache }
    }

    fn apply(&mut self, command: Command) {
        let (state, changes) = step(&self.state, self.state.index() + 1, command);
        let _ = self.stream.update(&state, &self.stream.topics().intersection(&changes.0).cloned().collect());
        self.state = state;
    }

    fn assert_current(&self) {
        let fresh = compile(&shared(DefaultPolicy::Deny), &self.state);
        assert_eq!((self.stream.compiled(), self.stream.notices()), (fresh.compiled(), fresh.notices()));
        let of = ResourceType::RouteConfiguration;
        let table = self.stream.compiled().get(of, "8080").unwrap();
        let whole = Resource::of(&RouteConfiguration::decode(table.body().clone()).unwrap());
        assert_eq!((table.body(), table.refs()), (whole.body(), whole.refs()));
        weft_proxy_lite::check_resource(of.kind().type_url, table.body()).unwrap();
    }
}

fn compile(cache: &Arc<SharedResources>, state: &State) -> ProxyCompiler {
    let id = ProxyId { node: "n1".into(), id: "edge".into() };
    let mut stream = ProxyCompiler::new(cache.clone(), id).with_listeners(ListenerForm::BuiltInProxy);
    let _ = stream.update(state, &BTreeSet::new());
    stream
}

fn entry(hostname: &str) -> Value {
    let listener =
        |port, hostname| json!({ "Name": format!("l{port}"), "Port": port, "Protocol": "http", "Hostname": hostname });
    json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": [listener(8080, hostname), listener(8081, "h2.test")] })
}

fn route(number: usize, host: usize, service: usize) -> Value {
    let matches = json!([{ "Path": { "Match": "prefix", "Value": format!("/p{}", number / 2) } }]);
    json!({
        "Kind": "http-route", "Name": format!("r{number}"), "Parents": [{ "Name": "edge" }],
        "Hostnames": [format!("h{host}.test")],
        "Rules": [{ "Matches": matches, "Services": [{ "Name": format!("s{service}") }] }],
    })
}

fn write(document: Value) -> Command {
    Command::ConfigUpsert { entry: Box::new(ConfigEntry::decode(document).unwrap()), cas: None }
}

fn delete(kind: Kind, name: &str) -> Command {
    Command::ConfigDelete { kind, name: name.to_owned(), cas: None }
}
