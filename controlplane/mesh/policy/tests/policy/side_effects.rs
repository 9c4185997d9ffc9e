//! A write reports what it breaks in other objects.

use serde_json::{Value, json};
use weft_model::acl::{Authorizer, Fallback, Rules};
use weft_model::catalog::{Node, Service, ServiceKind};
use weft_model::config_entry::Kind;
use weft_model::feature::LEVEL;
use weft_model::registration::{Registration, ServiceRegistration};
use weft_model::{Command, Timestamp};
use weft_policy::lint::{OtherCatalogs, lint, side_effects};
use weft_state::{State, StateView, count_queries};

use crate::large_mesh::{after, entry, mesh, sidecars};

fn protocol(name: &str, protocol: &str) -> Command {
    entry(json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol}))
}

fn delete(kind: Kind, name: &str) -> Command {
    Command::ConfigDelete { kind, name: name.into(), cas: None }
}

pub(crate) fn instance(name: &str, kind: ServiceKind) -> Command {
    let service = Service { kind, id: name.into(), name: name.into(), port: 8000, ..Service::default() };
    Command::Register(Box::new(Registration {
        node: Node { name: "n1".into(), address: "10.0.0.1".into(), ..Node::default() },
        services: vec![ServiceRegistration { service, port_range: None, cas: None, replace_checks: false }],
        ..Registration::default()
    }))
}

fn http_route(name: &str, service: &str) -> Value {
    let rule = json!({"Services": [{"Name": service}], "Filters": {"JWT": {"Providers": [{"Name": "users"}]}}});
    json!({"Kind": "http-route", "Name": name, "Parents": [{"Name": "edge", "SectionName": "https"}], "Rules": [rule]})
}

fn shop() -> State {
    let ingress = |name: &str, service: &str| {
        let listener = json!({"Port": 80, "Protocol": "http", "Services": [{"Name": service}]});
        json!({"Kind": "ingress-gateway", "Name": name, "Listeners": [listener]})
    };
    let tls = json!({"Certificates": [{"Kind": "file-system-certificate", "Name": "files"}]});
    let listeners = json!([
        {"Name": "https", "Port": 443, "Protocol": "http", "TLS": tls},
        {"Name": "tcp", "Port": 5432, "Protocol": "tcp"},
    ]);
    let permissions = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]);
    let entries = [
        ingress("in", "api"),
        ingress("all", "*"),
        http_route("orders", "team/orders"),
        json!({"Kind": "api-gateway", "Name": "edge", "Listeners": listeners}),
        json!({"Kind": "tcp-route", "Name": "sql", "Parents": [{"Name": "edge"}], "Services": [{"Name": "db"}]}),
        json!({"Kind": "file-system-certificate", "Name": "files", "Certificate": "/a", "PrivateKey": "/b"}),
        json!({"Kind": "jwt-provider", "Name": "users", "JSONWebKeySet": {"Local": {"Filename": "/keys"}}}),
        json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "legacy"}, {"Name": "bank"}]}),
        json!({"Kind": "service-defaults", "Name": "bank", "Destination": {"Addresses": ["192.0.2.1"], "Port": 443}}),
        json!({"Kind": "service-resolver", "Name": "db", "Subsets": {"main": {}}}),
        json!({"Kind": "service-resolver", "Name": "store", "Redirect": {"Service": "db", "ServiceSubset": "main"}}),
        json!({"Kind": "service-intentions", "Name": "api", "Sources": [{"Name": "web", "Permissions": permissions}]}),
    ];
    let calls = [("web", "api"), ("api", "store"), ("db", "legacy"), ("team/orders", "db")];
    let commands = [
        Command::Level(LEVEL),
        protocol("api", "http"),
        protocol("team/orders", "http"),
        sidecars(calls.map(|(from, to)| (from.to_owned(), to.to_owned()))),
        instance("legacy", ServiceKind::Typical),
        instance("out", ServiceKind::TerminatingGateway),
        instance("edge", ServiceKind::ApiGateway),
    ];
    after(&State::default(), commands.into_iter().chain(entries.map(entry)))
}

/// Writes, each with a part of every notice that it has to get.
fn writes() -> Vec<(Command, Vec<&'static str>)> {
    let ingress = "ingress-gateway in: not exposed on port 80: the service api has the protocol tcp";
    let wildcard = "ingress-gateway all: not exposed on port 80: the wildcard skips api";
    let closed = "listener on port 5432 of edge: no tcp-route is bound";
    let empty = json!({"main": {"Filter": "Service.Meta.role == main"}});
    vec![
        (protocol("api", "tcp"), vec![wildcard, ingress]),
        (delete(Kind::ServiceDefaults, "api"), vec![wildcard, ingress, "intention web => api: permissions need"]),
        (protocol("api", "http2"), vec![wildcard]),
        (protocol("team/orders", "tcp"), vec!["http-route orders: the service team/orders has the protocol tcp"]),
        (delete(Kind::JwtProvider, "users"), vec!["http-route orders: the jwt-provider users does not exist"]),
        (delete(Kind::FileSystemCertificate, "files"), vec!["api-gateway edge: the file-system", "port 443 of edge"]),
        (delete(Kind::ApiGateway, "edge"), vec!["http-route orders: ", "tcp-route sql: ", "gateway has no services"]),
        (delete(Kind::TcpRoute, "sql"), vec![closed]),
        (
            entry(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}})),
            vec!["tcp-route sql: the service db has the protocol http", closed],
        ),
        (
            entry(json!({"Kind": "terminating-gateway", "Name": "out"})),
            vec!["service-defaults bank: no terminating-gateway", "proxy db-2: the upstream legacy has no sidecar"],
        ),
        (
            entry(json!({"Kind": "service-resolver", "Name": "db", "Subsets": empty})),
            vec!["calls to store: no instance of db is in the subset main"],
        ),
        (delete(Kind::ServiceResolver, "store"), vec!["proxy api-1: the upstream store is not registered"]),
        (delete(Kind::HttpRoute, "orders"), vec!["api-gateway edge: the listener https has no http-route left"]),
        (delete(Kind::ServiceIntentions, "api"), vec![]),
        (protocol("web", "http"), vec![]),
    ]
}

fn notices(before: &State, after: &State) -> Vec<String> {
    side_effects::of_entries(mesh().scope(), [before, after], &|_| true).iter().map(ToString::to_string).collect()
}

#[test]
fn a_write_names_exactly_the_objects_that_it_breaks() {
    let shop = shop();
    let mut failures = Vec::new();
    for (write, wanted) in writes() {
        let found = notices(&shop, &after(&shop, [write]));
        if found.len() != wanted.len() || !wanted.iter().all(|part| found.iter().any(|notice| notice.contains(part))) {
            failures.push((wanted, found));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn a_redirect_names_the_calls_that_it_ends() {
    let rule = |to: &str, action: &str| {
        entry(json!({"Kind": "service-intentions", "Name": to, "Sources": [{"Name": "edge", "Action": action}]}))
    };
    let http = ["web", "nope"].map(|name| protocol(name, "http"));
    let route = entry(json!({
        "Kind": "http-route", "Name": "orders", "Parents": [{"Name": "edge"}], "Rules": [{"Services": [{"Name": "api"}]}],
    }));
    let before = after(&shop(), http.into_iter().chain([route, rule("api", "allow"), rule("web", "deny")]));

    for (redirect, expected) in [
        (json!({"Service": "web"}), "calls of edge that were allowed are refused"),
        (json!({"Service": "nope"}), "the target nope is not registered"),
        (json!({"Datacenter": "dc9"}), "the unknown datacenter dc9"),
    ] {
        let write = entry(json!({"Kind": "service-resolver", "Name": "api", "Redirect": redirect}));
        let found = notices(&before, &after(&before, [write]));
        assert!(found.iter().any(|notice| notice.ends_with(expected)), "{redirect}: {found:#?}");
    }
}

/// Lint reads the whole mesh, so it finds a dependent object that the indexes miss.
#[test]
fn each_new_finding_of_lint_about_another_object_is_a_notice() {
    let findings = |state: &State| lint(&mesh(), &StateView::new(state), &OtherCatalogs::new(), &|_| true);
    for (first, _) in writes() {
        let before = after(&shop(), [first]);
        let former = findings(&before);
        for (second, _) in writes() {
            let written = before.after(second, Timestamp(0)).state;
            let Some(difference) = written.differences(&before).pop() else { continue };
            let found = notices(&before, &written);

            for finding in findings(&written).difference(&former) {
                let is_fault = ["ignored-setting", "not-in-mesh", "empty-subset"].contains(&finding.code);
                if is_fault && finding.name != difference.subject.kind_and_name().1 {
                    let is_reported = found.iter().any(|notice| notice.ends_with(&finding.message));
                    assert!(is_reported, "{}: {finding:?} is not in {found:#?}", difference.subject);
                }
            }
        }
    }
}

#[test]
fn notices_name_nothing_that_the_token_may_not_read() {
    let before = shop();
    let shown = |rules: &str, write: Command| {
        let token = Authorizer::new(Rules::parse(rules).unwrap(), Fallback::Deny);
        let found =
            side_effects::of_entries(mesh().scope(), [&before, &after(&before, [write])], &|need| token.allows(need));
        Vec::from_iter(found.iter().map(ToString::to_string))
    };
    let hidden = "other objects: the write causes faults in objects that the token may not read";
    assert_eq!(shown(r#"service "api" { policy = "write" }"#, protocol("api", "tcp")), [hidden]);

    let general = entry(json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}));
    let route = "tcp-route sql: has a new fault, which involves a service that the token may not read";
    assert_eq!(shown(r#"mesh = "write""#, general), [route, hidden]);
}

#[test]
fn the_notices_cost_the_same_among_more_services_and_routes() {
    let queries = |count: usize| {
        let names = Vec::from_iter((0..count).map(|number| format!("s{number}")));
        let entries = names.iter().flat_map(|name| [protocol(name, "http"), entry(http_route(name, name))]);
        let before = after(&shop(), entries.chain([sidecars(names.iter().map(|name| (name.clone(), "web".into())))]));
        [protocol("api", "tcp"), protocol("s1", "tcp"), delete(Kind::HttpRoute, "s1")].map(|write| {
            let written = after(&before, [write]);
            count_queries(|| notices(&before, &written)).1
        })
    };
    assert_eq!(queries(10), queries(200));
}
