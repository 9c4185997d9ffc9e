//! Which requests get status 421 because their TLS connection is that of another site.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_mesh::plan::ListenerForm;
use weft_model::discovery_chain::digest;
use weft_proto::Message as _;
use weft_proto::envoy::route::RouteConfiguration;
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_action::ClusterSpecifier;
use weft_xds::resources::ProxyCompiler;
use weft_xds::set::{ResourceSet, ResourceType};

use super::authority;
use super::world::Case;

fn compile(kind: &str, mut config: Vec<Value>) -> ResourceSet {
    config.insert(0, json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }));
    let nodes = json!([{ "name": "n1", "address": "10.0.0.1", "services": [{ "Kind": kind, "Name": "edge" }] }]);
    let case = Case::parse(&json!({ "nodes": nodes, "config": config, "proxies": ["edge"] }).to_string());
    let mut compiler =
        ProxyCompiler::new(case.shared(), case.proxy_ids().remove(0)).with_listeners(ListenerForm::LATEST);
    let _ = compiler.update(&case.state(authority::fixed()), &BTreeSet::new());
    compiler.compiled().clone()
}

/// The service or the status that a request for a host gets from a route table.
fn answer(set: &ResourceSet, table: &str, host: &str) -> String {
    let table = set.get(ResourceType::RouteConfiguration, table).unwrap();
    let hosts = RouteConfiguration::decode(table.body().clone()).unwrap().virtual_hosts;
    let domains = Vec::from_iter(hosts.iter().flat_map(|it| it.domains.iter().map(move |domain| (domain, it))));
    assert_eq!(
        BTreeSet::from_iter(domains.iter().map(|it| it.0)).len(),
        domains.len(),
        "Envoy rejects a second domain"
    );
    let fits = |domain: &str| domain.strip_prefix('*').map_or(domain == host, |end| host.ends_with(end));
    let found = domains.iter().filter(|it| fits(it.0)).max_by_key(|(domain, _)| (*domain == host, domain.len()));
    match found.and_then(|(_, it)| it.routes[0].action.as_ref()) {
        Some(Action::Route(action)) => match &action.cluster_specifier {
            Some(ClusterSpecifier::Cluster(name)) => name.split('.').next().unwrap().to_owned(),
            other => panic!("{other:?}"),
        },
        Some(Action::DirectResponse(response)) => response.status.to_string(),
        _ => "404".to_owned(),
    }
}

/// `listeners` are `SERVER_NAME[/HOSTNAME]` or `tcp:SERVER_NAME`, `routes` are `SERVICE LISTENER_NUMBERS [HOST]`, and
/// `requests` are `SERVER_NAME HOST ANSWER`.
fn check(listeners: &[&str], routes: &[&str], requests: &[&str]) {
    let listener = |(number, text): (usize, &&str)| {
        let (protocol, text) = text.split_once(':').unwrap_or(("http", text));
        let (server_name, hostname) = text.split_once('/').unwrap_or((text, ""));
        let certificates = Vec::from_iter((protocol == "http").then(|| json!({ "Kind": "builtin-ca" })));
        let tls = json!({ "ServerName": server_name, "Certificates": certificates });
        json!({ "Name": format!("l{number}"), "Port": 443, "Protocol": protocol, "Hostname": hostname, "TLS": tls })
    };
    let route = |text: &&str| {
        let [service, numbers, hosts @ ..] = &Vec::from_iter(text.split(' '))[..] else { panic!("{text}") };
        let parents =
            Vec::from_iter(numbers.chars().map(|it| json!({ "Name": "edge", "SectionName": format!("l{it}") })));
        let rules = json!([{ "Services": [{ "Name": service }] }]);
        json!({ "Kind": "http-route", "Name": service, "Parents": parents, "Hostnames": hosts, "Rules": rules })
    };
    let all = Vec::from_iter(listeners.iter().enumerate().map(listener));
    let gateway = json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": all });
    let set = compile("api-gateway", std::iter::once(gateway).chain(routes.iter().map(route)).collect());
    for request in requests {
        let [server_name, host, expected] = Vec::from_iter(request.split(' '))[..] else { panic!("{request}") };
        let table = if server_name == "*" { "443".to_owned() } else { format!("443_{}", digest(server_name)) };
        assert_eq!(answer(&set, &table, host), expected, "{listeners:?} {routes:?}: {request}");
    }
}

#[test]
fn the_host_of_another_listener_is_misdirected_and_an_unknown_one_is_not_found() {
    check(
        &["a.test/a.test", "*.a.test/*.a.test", "x.a.test/x.a.test", "tcp:db.a.test"],
        &["apex 0", "wide 1", "x 2"],
        &[
            "a.test a.test apex",
            "a.test www.a.test 421",
            "a.test b.test 404",
            "*.a.test www.a.test wide",
            "*.a.test a.test 421",
            "*.a.test x.a.test 421",
            "*.a.test db.a.test 421",
            "x.a.test x.a.test x",
            "x.a.test y.a.test 421",
        ],
    );
}

#[test]
fn routes_for_all_hosts_do_not_answer_for_another_listener() {
    let requests = ["a.test a.test a", "a.test a.test. a", "a.test b.test 421", "* a.test 421", "* b.test rest"];
    check(&["a.test", "*"], &["a 0", "rest 1"], &requests);
    check(&["x.a.test", "*.a.test"], &["x 0", "wide 1"], &["x.a.test x.a.test x", "x.a.test y.a.test 421"]);
    check(&["a.test", "*"], &["a 0", "b 1 b.test"], &["a.test b.test 421", "a.test c.test a", "* c.test 404"]);
    check(&["a.test", "*"], &["rest 1"], &["a.test a.test 404", "a.test b.test 421"]);
}

#[test]
fn a_load_balancer_reaches_the_hosts_that_the_routes_of_its_connection_are_meant_for() {
    check(&["a.test", "*"], &["both 01"], &["* a.test both", "a.test b.test both"]);
    check(&["a.test", "*"], &["own 0", "named 1 a.test"], &["* a.test named", "a.test a.test own"]);
}

#[test]
fn the_services_of_an_ingress_gateway_with_certificates_of_their_own_are_sites() {
    let own = json!({ "SDS": { "ClusterName": "sds", "CertResource": "shop" } });
    let services =
        json!([{ "Name": "shop", "Hosts": ["shop.a.test"], "TLS": own }, { "Name": "web", "Hosts": ["*.a.test"] }]);
    let listener = json!({ "Port": 443, "Protocol": "http", "TLS": { "Enabled": true }, "Services": services });
    let set =
        compile("ingress-gateway", vec![json!({ "Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener] })]);
    let answers = |table| ["shop.a.test", "www.a.test", "b.test"].map(|host| answer(&set, table, host));
    assert_eq!([answers("443"), answers("443_shop")], [["421", "web", "404"], ["shop", "421", "404"]]);
}
