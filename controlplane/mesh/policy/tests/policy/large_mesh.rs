//! What depends on the size of a mesh, and the indexes that keep a change from reading all of it.

use serde_json::{Value, json};
use weft_mesh::{Mesh, Scope, report_interval};
use weft_model::catalog::{Node, Proxy, Service, ServiceKind, Upstream};
use weft_model::config_entry::{ConfigEntry, Kind};
use weft_model::feature::LEVEL;
use weft_model::intention::DefaultPolicy;
use weft_model::registration::{Registration, ServiceRegistration};
use weft_model::{Command, Envelope, RequestId, Timestamp};
use weft_policy::affected::Affected;
use weft_policy::lint::{OtherCatalogs, lint};
use weft_state::{State, StateView, apply};

fn after(state: &State, commands: impl IntoIterator<Item = Command>) -> State {
    commands.into_iter().fold(state.clone(), |state, command| {
        let index = state.index() + 1;
        let applied = apply(
            &state,
            index,
            &Envelope::new(RequestId { origin: 1, sequence: index }, index, Timestamp(0), command),
        );
        applied.reply.unwrap();
        applied.state
    })
}

fn entry(entry: Value) -> Command {
    Command::ConfigUpsert { entry: ConfigEntry::decode(entry).unwrap().into(), cas: None }
}

fn defaults(config: &Value) -> Command {
    entry(json!({"Kind": "proxy-defaults", "Name": "global", "Mode": "transparent", "Config": config}))
}

/// Registers a sidecar for each service, with one upstream.
fn sidecars(calls: impl IntoIterator<Item = (String, String)>) -> Command {
    let sidecar = |(number, (from, to)): (u16, (String, String))| {
        let upstreams =
            vec![Upstream { destination_name: to.into(), local_bind_port: 10_000 + number, ..Upstream::default() }];
        let proxy = Proxy { destination_service_name: from.as_str().into(), upstreams, ..Proxy::default() };
        let (id, name) = (format!("{from}-{number}").into(), format!("{from}-proxy").into());
        let service = Service {
            kind: ServiceKind::ConnectProxy,
            id,
            name,
            port: 20_000 + number,
            proxy: Some(proxy.into()),
            ..Service::default()
        };
        ServiceRegistration { service, port_range: None, replace_checks: false }
    };
    let node = Node { name: "n1".into(), address: "10.0.0.1".into(), ..Node::default() };
    Command::Register(Box::new(Registration {
        node,
        services: (0..).zip(calls).map(sidecar).collect(),
        ..Registration::default()
    }))
}

/// A cluster that was created with this feature level, with sidecars of 50 services.
fn mesh_of(first_level: u32, proxies: usize) -> State {
    let calls = (0..proxies).map(|number| (format!("s{}", number % 50), "s0".to_owned()));
    after(&State::default(), [Command::Level(first_level), Command::Level(LEVEL), sidecars(calls)])
}

#[test]
fn the_servers_of_a_new_cluster_choose_the_interval_of_reports_by_the_number_of_proxies() {
    let interval = |state: &State, is_judged: bool| {
        let view = StateView::untracked(state);
        report_interval::of_proxy(&view, view.registrations().next().unwrap().1, || is_judged)
    };
    assert_eq!(interval(&mesh_of(LEVEL, 2000), false), None);
    let (new, upgraded) = (mesh_of(LEVEL, 2001), mesh_of(11, 2001));
    assert_eq!([interval(&new, false), interval(&new, true), interval(&upgraded, false)], [Some(10_000), None, None]);
    assert_eq!(interval(&after(&upgraded, [defaults(&json!({"report_interval_ms": "auto"}))]), false), Some(10_000));
    assert_eq!(interval(&after(&new, [defaults(&json!({"report_interval_ms": 7000}))]), true), Some(7000));
}

#[test]
fn lint_names_the_defaults_of_an_upgraded_cluster_until_they_are_changed() {
    let codes = |state: &State, config: Value| {
        let (datacenter, default_policy) = ("dc1".into(), DefaultPolicy::Allow);
        let mesh = Mesh::new(Scope { datacenter, default_policy, unsealer: None, dns_domains: Vec::new() });
        let found = lint(&mesh, &StateView::new(&after(state, [defaults(&config)])), &OtherCatalogs::new(), &|_| true);
        Vec::from_iter(found.into_iter().filter(|one| one.kind == "proxy-defaults").map(|one| one.code))
    };
    let upgraded = mesh_of(6, 2001);
    assert_eq!(codes(&upgraded, json!({})), ["all-destinations", "frequent-reports"]);
    let changed = json!({"transparent_destinations": "on_demand_after_restart", "report_interval_ms": "auto"});
    let none = [codes(&upgraded, changed), codes(&mesh_of(6, 49), json!({})), codes(&mesh_of(LEVEL, 2001), json!({}))];
    assert!(none.iter().all(Vec::is_empty), "{none:?}");
}

#[test]
fn a_change_reaches_the_callers_of_all_chains_that_lead_to_the_service() {
    let redirect =
        |name: &str, to: &str| entry(json!({"Kind": "service-resolver", "Name": name, "Redirect": {"Service": to}}));
    let calls = [("web", "far"), ("shop", "near"), ("batch", "db")].map(|(from, to)| (from.to_owned(), to.to_owned()));
    let state = after(
        &State::default(),
        [Command::Level(LEVEL), sidecars(calls), redirect("near", "api"), redirect("far", "near")],
    );
    let reached = |state: &State| {
        let changed = after(state, [entry(json!({"Kind": "service-resolver", "Name": "api", "ConnectTimeout": "1s"}))]);
        let services = Affected::by(state, &changed).sidecar_services()?;
        Some(Vec::from_iter(services.iter().map(ToString::to_string)).join(" "))
    };
    assert_eq!(reached(&state).unwrap(), "api far near shop web");
    let later = after(&state, [Command::ConfigDelete { kind: Kind::ServiceResolver, name: "far".into(), cas: None }]);
    assert_eq!(reached(&later).unwrap(), "api near shop");
    assert_eq!(reached(&later.as_of(state.index()).unwrap()), reached(&state));
    let own = entry(json!({"Kind": "service-defaults", "Name": "batch", "Mode": "transparent"}));
    assert_eq!(reached(&after(&later, [own])).unwrap(), "api batch near shop");
    assert_eq!(reached(&after(&later, [defaults(&json!({}))])), None);
}
