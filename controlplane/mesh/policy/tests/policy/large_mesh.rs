//! What depends on the size of a mesh, and the indexes that keep a change from reading all of it.

use std::time::Duration;

use serde_json::{Value, json};
use weft_mesh::call::CallView;
use weft_mesh::{Mesh, Scope, Written, report_interval, review};
use weft_model::catalog::{Node, Proxy, Service, ServiceKind, Upstream};
use weft_model::config_entry::{ConfigEntry, Kind};
use weft_model::feature::LEVEL;
use weft_model::intention::DefaultPolicy;
use weft_model::registration::{Registration, ServiceRegistration};
use weft_model::trial::Trial;
use weft_model::{Command, Envelope, RequestId, Timestamp, Topic, TransparentTopic};
use weft_policy::affected::Affected;
use weft_policy::lint::{OtherCatalogs, lint};
use weft_policy::observed::{EdgeSummary, ObservedService, TrafficStats};
use weft_policy::trial::{self, Budget, Limit, Reports};
use weft_state::{State, StateView, apply};

pub(crate) fn after(state: &State, commands: impl IntoIterator<Item = Command>) -> State {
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

pub(crate) fn entry(entry: Value) -> Command {
    Command::ConfigUpsert { entry: ConfigEntry::decode(entry).unwrap().into(), cas: None }
}

fn defaults(config: &Value) -> Command {
    entry(json!({"Kind": "proxy-defaults", "Name": "global", "Mode": "transparent", "Config": config}))
}

/// Registers a sidecar for each service, with one upstream.
pub(crate) fn sidecars(calls: impl IntoIterator<Item = (String, String)>) -> Command {
    let sidecar = |(number, (from, to)): (u16, (String, String))| {
        let upstreams =
            vec![Upstream { destination_name: to.into(), local_bind_port: 10_000 + number, ..Upstream::default() }];
        let proxy = Proxy { destination_service_name: from.as_str().into(), upstreams, ..Proxy::default() };
        let id = format!("{from}-{number}").into();
        let name = format!("{from}-proxy").into();
        let service = Service {
            kind: ServiceKind::ConnectProxy,
            id,
            name,
            port: 20_000 + number,
            proxy: Some(proxy.into()),
            ..Service::default()
        };
        ServiceRegistration { service, port_range: None, cas: None, replace_checks: false }
    };
    let node = Node { name: "n1".into(), address: "10.0.0.1".into(), ..Node::default() };
    Command::Register(Box::new(Registration {
        node,
        services: (0..).zip(calls).map(sidecar).collect(),
        ..Registration::default()
    }))
}

pub(crate) fn mesh() -> Mesh {
    let datacenter = "dc1".into();
    let default_policy = DefaultPolicy::Allow;
    Mesh::new(Scope { datacenter, default_policy, unsealer: None, dns_domains: Vec::new() })
}

/// Registers a sidecar of `web` with these further fields.
fn sidecar(id: &str, change: impl FnOnce(&mut Service)) -> Command {
    let Command::Register(mut registration) = sidecars([("web".to_owned(), "api".to_owned())]) else { panic!() };
    registration.services[0].service.id = id.into();
    registration.services[0].service.proxy.as_mut().unwrap().local_service_port = 80;
    change(&mut registration.services[0].service);
    Command::Register(registration)
}

fn notices(state: &State, id: &str) -> Vec<String> {
    let written = Written::Instance { node: "n1".into(), id: id.into() };
    review(&mesh(), &StateView::new(state), &written, &|_| true).iter().map(ToString::to_string).collect()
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
    let new = mesh_of(LEVEL, 2001);
    let upgraded = mesh_of(11, 2001);
    assert_eq!([interval(&new, false), interval(&new, true), interval(&upgraded, false)], [Some(10_000), None, None]);
    assert_eq!(interval(&after(&upgraded, [defaults(&json!({"report_interval_ms": "auto"}))]), false), Some(10_000));
    assert_eq!(interval(&after(&new, [defaults(&json!({"report_interval_ms": 7000}))]), true), Some(7000));
}

#[test]
fn lint_names_the_defaults_of_an_upgraded_cluster_until_they_are_changed() {
    let codes = |state: &State, config: Value| {
        let found =
            lint(&mesh(), &StateView::new(&after(state, [defaults(&config)])), &OtherCatalogs::new(), &|_| true);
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

#[test]
fn a_registration_hears_of_a_clash_behind_any_number_of_other_users_of_the_port() {
    let at = |id: &str, host: u8, socket: &str| {
        sidecar(id, |service| {
            service.address = format!("10.0.1.{host}");
            let upstream = &mut service.proxy.as_mut().unwrap().upstreams[0];
            (upstream.local_bind_port, upstream.local_bind_socket_path) = (0, format!("/run/{socket}"));
        })
    };
    let others = (0..200).map(|host| at(&format!("a{host:03}"), host, &host.to_string()));
    let found = notices(&after(&State::default(), others.chain([at("new", 199, "198")])), "new");
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found[0].contains("(10.0.1.199:20000) of a199") && found[1].contains("(/run/198) of a198"), "{found:?}");
}

#[test]
fn a_proxy_with_the_interval_auto_of_its_own_gets_a_notice() {
    let own =
        sidecar("own", |it| drop(it.proxy.as_mut().unwrap().config.insert("report_interval_ms".into(), "auto".into())));
    let state = after(&State::default(), [defaults(&json!({"report_interval_ms": "auto"})), sidecar("plain", |_| {})]);
    assert_eq!(notices(&state, "plain"), [""; 0]);
    let found = notices(&after(&State::default(), [own]), "own");
    assert!(found[0].ends_with(r#"has no effect: "auto" belongs in proxy-defaults"#), "{found:?}");
}

#[test]
fn the_wildcard_stands_for_thousands_of_changed_sources() {
    let changed = |count: usize| {
        let sources = Vec::from_iter((0..count).map(|number| json!({"Name": format!("s{number}"), "Action": "deny"})));
        let before = after(&State::default(), [Command::Level(LEVEL)]);
        let state = after(&before, [entry(json!({"Kind": "service-intentions", "Name": "api", "Sources": sources}))]);
        let is_touched = |from: &str, to: Option<&str>| {
            let topic = TransparentTopic::Callable(from.into(), to.map(Into::into));
            state.touched_at(&Topic::Transparent(topic)) == state.index()
        };
        let sources = state.sources_changed_since(state.index()).unwrap().count();
        (sources, ["s1", "*"].map(|from| is_touched(from, None) && is_touched(from, Some("api"))))
    };
    assert_eq!([changed(1000), changed(1001)], [(1000, [true, false]), (1, [false, true])]);
}

#[test]
fn a_trial_waits_until_an_idle_caller_has_reported_after_its_beginning() {
    let calls = [("web", "db"), ("db", "other")].map(|(from, to)| (from.to_owned(), to.to_owned()));
    let state = after(&State::default(), [Command::Level(LEVEL), sidecars(calls)]);
    let denial = json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "deny"}]});
    let at = |second| Timestamp(0).plus(Duration::from_secs(second));
    let trial = Trial {
        remembered: None,
        services: trial::services(&state, &after(&state, [entry(denial)])).unwrap(),
        default_policy: None,
        outside: Default::default(),
        based_on: state.index(),
        since: at(100),
        until: at(1000),
    };
    let gaps = |reported_until| {
        let of = |name: &str| ObservedService {
            name: name.into(),
            stats: TrafficStats::default(),
            trend: Vec::new(),
            detected: Default::default(),
            reporting: 1,
            reporting_since: Some(at(0)),
            reported_until: Some(at(reported_until)),
        };
        let edges = Some(EdgeSummary { services: vec![of("db"), of("web")], ..EdgeSummary::default() });
        let reports = Reports { counts: Default::default(), edges, outside: None, now: at(130) };
        let budget =
            Budget { refused_max: Limit::Count(0), is_per_pair: false, requests_min: 0, is_primary_only: false };
        let view = StateView::new(&state);
        let calls = CallView::of(&mesh(), &view, None);
        trial::judge(&calls, &trial, &trial::coverage(&calls, &trial), &budget, reports).gaps
    };
    assert!(gaps(90).contains(&"the proxies of web have not reported yet whether it connects to db".to_owned()));
    assert_eq!(gaps(120), [""; 0]);
}
