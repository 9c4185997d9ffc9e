//! `routing::decide` and a real Envoy choose the same route, leg and path for random routers, splitters and requests.

use std::collections::BTreeMap;

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use serde_json::{Value, json};
use weft_mesh::request::Request;
use weft_mesh::routing::{Action, Decision, Handling, Leg, decide};
use weft_state::StateView;
use weft_testkit::{Backend, SECOND, free_port, until_ok};
use weft_xds::resources::ProxyCompiler;
use weft_xds::set::ResourceSet;

use super::agrees::{draw_one, rng};
use super::caller::{Answer, connect_plain};
use super::proxy::Envoy;
use crate::resources::authority;
use crate::resources::world::Case;

const ROUTERS: usize = 24;
const REQUESTS: usize = 60;

/// Each random router belongs to a service of its own, and leads to subsets of the service `api`. Its routes and splits
/// set headers that tell which of them the proxy has chosen.
#[tokio::test]
async fn envoy_routes_requests_as_decided() {
    let seed: u64 = std::env::var("WEFT_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(rand::random);
    println!("set WEFT_SEED={seed} to repeat this run");
    let mut runner = TestRunner::new_with_rng(Config::default(), rng(seed));
    let backend = Backend::of_heads().await;
    let ca = authority::real();
    let app = backend.port;
    let ports: Vec<u16> = (0..ROUTERS).map(|_| free_port()).collect();
    let routers: Vec<Value> =
        (0..ROUTERS).map(|_| draw_one(&mut runner, prop::collection::vec(route(), 1..5)).into()).collect();
    let case = case(&ports, &routers, app);
    let shared = case.shared();
    let state = case.state(ca.clone());
    let resources = |proxy: &str| {
        let id = case.proxy_ids().into_iter().find(|id| id.id.as_str() == format!("{proxy}-sidecar-proxy")).unwrap();
        let mut compiler = ProxyCompiler::new(shared.clone(), id);
        let _ = compiler.update(&state, &BTreeSet::new());
        let _ = compiler.set_leaf(&authority::real_leaf(&ca, proxy));
        assert_eq!(compiler.notices().iter().map(ToString::to_string).collect::<Vec<_>>(), [""; 0]);
        compiler.resources().unwrap().clone()
    };
    let caller = Envoy::start();
    let callee = Envoy::start();
    let sets: [(&Envoy, ResourceSet); 2] = [(&callee, resources("api")), (&caller, resources("web"))];
    for (envoy, set) in sets {
        envoy.take(set).await.unwrap();
    }
    let mut routes = BTreeSet::new();
    for (position, port) in ports.iter().enumerate() {
        for request in draw_one(&mut runner, prop::collection::vec(request(), REQUESTS)) {
            let answer = send(*port, &request).await;
            let chain = shared.mesh().chain(&StateView::new(&state), &service(position).into());
            let routing = chain.value.requests.as_ref().unwrap();
            let decision = decide(routing, &request, 0).unwrap();
            let context = || format!("WEFT_SEED={seed} {request:?}\n{}\n{answer:?}", routers[position]);
            check(&decision, &answer, &context);
            routes.insert((position, decision.route.name.clone()));
        }
    }
    println!("{} routes were chosen", routes.len());
    assert!(routes.len() > ROUTERS * 3 / 2, "only {} routes were chosen", routes.len());
}

async fn send(port: u16, request: &Request) -> Answer {
    // A cluster that was just acknowledged may still connect.
    let answer = until_ok("the status is not 503", SECOND, async || {
        let answer = connect_plain(port).await.send(request).await;
        if answer.status() == 503 { Err(format!("{answer:?}")) } else { Ok(answer) }
    });
    answer.await.0
}

fn check(decision: &Decision<'_>, answer: &Answer, context: &dyn Fn() -> String) {
    let Answer::Http { status: 200, body } = answer else { panic!("{}", context()) };
    let header = |name: &str| {
        let lines = body.lines().filter_map(|line| line.split_once(": "));
        lines.filter(|(known, _)| *known == name).map(|(_, value)| value.to_owned()).collect::<Vec<_>>().join(",")
    };
    let Action::Forward(forward) = &decision.route.action else { panic!("{}", context()) };
    let Handling::Forwarded { path, .. } = &decision.outcome else { panic!("{}", context()) };
    // The headers of a route are part of its legs if these have their own.
    let set = forward.legs.iter().flat_map(|leg| &leg.request_headers.set).chain(&forward.request_headers.set);
    let value = |name: &str| set.clone().find(|(known, _)| known == name).map_or("", |(_, value)| value.as_str());
    assert_eq!(header("x-route"), value("x-route"), "{}", context());
    assert_eq!(answer.forwarded_path(), Some(path.as_str()), "{}", context());
    let own = |leg: &Leg| leg.request_headers.set.iter().find(|(name, _)| name == "x-leg").cloned();
    let legs: Vec<String> = forward.legs.iter().map(|leg| own(leg).unwrap_or_default().1).collect();
    assert!(legs.contains(&header("x-leg")), "{legs:?} {}", context());
}

fn service(position: usize) -> String {
    format!("service-{position}")
}

fn case(ports: &[u16], routers: &[Value], app: u16) -> Case {
    let upstreams: Vec<Value> = ports
        .iter()
        .enumerate()
        .map(|(position, port)| json!({ "DestinationName": service(position), "LocalBindPort": port }))
        .collect();
    let mut config = vec![
        json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }),
        json!({ "Kind": "service-resolver", "Name": "api", "Subsets": { "v1": {}, "v2": {} } }),
        json!({ "Kind": "service-splitter", "Name": "api", "Splits": [
            { "Weight": 60, "ServiceSubset": "v1", "RequestHeaders": { "Set": { "x-leg": "1" } } },
            { "Weight": 40, "ServiceSubset": "v2", "RequestHeaders": { "Set": { "x-leg": "2" } } },
        ] }),
    ];
    for (position, routes) in routers.iter().enumerate() {
        let mut routes = routes.as_array().unwrap().clone();
        for (number, route) in routes.iter_mut().enumerate() {
            route["Destination"]["Service"] = "api".into();
            route["Destination"]["RequestHeaders"] = json!({ "Set": { "x-route": number.to_string() } });
        }
        config.push(json!({ "Kind": "service-router", "Name": service(position), "Routes": routes }));
        config.push(json!({ "Kind": "service-resolver", "Name": service(position), "Redirect": { "Service": "api" } }));
    }
    let sidecar = free_port();
    let case = json!({
        "default": "allow",
        "nodes": [{ "name": "n1", "address": "127.0.0.1", "services": [
            { "Name": "api", "Port": app, "Connect": { "SidecarService": {
                "Port": sidecar, "Address": "127.0.0.1", "Check": { "TTL": "1h", "Status": "passing" },
            } } },
            { "Name": "web", "Port": 1, "Connect": { "SidecarService": {
                "Port": free_port(), "Address": "127.0.0.1", "Proxy": { "Upstreams": upstreams },
            } } },
        ] }],
        "config": config,
        "proxies": ["api-sidecar-proxy", "web-sidecar-proxy"],
    });
    Case::parse(&case.to_string())
}

/// A random route. The alphabet is small, so that many requests match.
fn route() -> impl Strategy<Value = Value> {
    let path = prop_oneof![
        Just(json!({})),
        prop::sample::select(&["/", "/a", "/a/", "/ab", "/A"][..]).prop_map(|path| json!({ "PathPrefix": path })),
        prop::sample::select(&["/a", "/a/b", "/"][..]).prop_map(|path| json!({ "PathExact": path })),
        prop::sample::select(&["/a", "/a/b"][..]).prop_map(|path| json!({ "PathSegments": path })),
        prop::sample::select(&["/a.*", "/[ab]/b", "/(a|ab)", "/a?"][..]).prop_map(|path| json!({ "PathRegex": path })),
    ];
    let text = prop_oneof![
        Just(json!({ "Present": true })),
        prop::sample::select(&["1", "12"][..]).prop_map(|text| json!({ "Exact": text })),
        prop::sample::select(&["1+", "2|12"][..]).prop_map(|text| json!({ "Regex": text })),
    ];
    let affix = prop_oneof![
        Just(json!({ "Prefix": "1" })),
        Just(json!({ "Suffix": "2" })),
        Just(json!({ "Range": { "Start": 2, "End": 12 } })),
    ];
    let cookie = text.clone().prop_map(|mut cookie| {
        cookie["Name"] = "c".into();
        cookie
    });
    let hosts = prop_oneof![4 => Just(json!([])), 1 => Just(json!(["api", "*.B"])), 1 => Just(json!(["c.b"]))];
    let header = (prop_oneof![text.clone(), affix], prop::sample::select(&["X-A", "x-b"][..]), any::<bool>()).prop_map(
        |(mut header, name, invert)| {
            header["Name"] = name.into();
            header["Invert"] = invert.into();
            header
        },
    );
    let query = (text, prop::sample::select(&["q", "r"][..])).prop_map(|(mut parameter, name)| {
        parameter["Name"] = name.into();
        parameter
    });
    let methods = prop_oneof![3 => Just(json!([])), 1 => Just(json!(["GET"])), 1 => Just(json!(["POST", "PUT"]))];
    let rewrite = prop::sample::select(&["", "", "/", "/x", "/x/", r"(a)/(b)|b"][..]);
    let parts = (
        path,
        any::<bool>(),
        prop::collection::vec(header, 0..2),
        prop::collection::vec(query, 0..2),
        prop::collection::vec(cookie, 0..2),
        hosts,
        methods,
        rewrite,
    );
    parts.prop_map(|(mut http, ignore_case, headers, queries, cookies, hosts, methods, rewrite)| {
        let has_prefix = ["PathPrefix", "PathExact", "PathSegments"].iter().any(|field| http.get(field).is_some());
        http["CaseInsensitive"] = ignore_case.into();
        http["Header"] = headers.into();
        http["QueryParam"] = queries.into();
        http["Cookie"] = cookies.into();
        http["Hosts"] = hosts;
        http["Methods"] = methods;
        let destination = if rewrite.starts_with('(') {
            json!({ "RegexRewrite": { "Pattern": rewrite, "Substitution": r"\2x\1" } })
        } else {
            json!({ "PrefixRewrite": if has_prefix { rewrite } else { "" } })
        };
        json!({ "Match": { "HTTP": http }, "Destination": destination })
    })
}

fn request() -> impl Strategy<Value = Request> {
    let path = prop::sample::select(&["/", "/a", "/a/", "/a/b", "/ab", "/A/b", "/b/b", "/c"][..]);
    let value = || prop::sample::select(&["", "1", "11", "12", "2"][..]);
    let pair =
        (prop::sample::select(&["q", "r", "s"][..]), value()).prop_map(|(name, value)| format!("{name}={value}"));
    let query = prop::collection::vec(pair, 0..3);
    let header = (prop::sample::select(&["x-a", "x-b"][..]), value());
    let headers = prop::collection::btree_map(header.0, header.1, 0..3);
    let cookies = prop::sample::select(&["", "", "c=1", "d=2; c=12", "c=\"2\"; c=1"][..]);
    let host = prop::sample::select(&["api", "api", "API:80", "c.b", "x.c.b:1"][..]);
    let method = prop::sample::select(&["GET", "GET", "POST", "DELETE"][..]);
    (path, query, headers, cookies, host, method).prop_map(|(path, query, headers, cookies, host, method)| Request {
        method: method.to_owned(),
        path: if query.is_empty() { path.to_owned() } else { format!("{path}?{}", query.join("&")) },
        tokens: BTreeMap::new(),
        authority: host.to_owned(),
        headers: headers
            .into_iter()
            .chain((!cookies.is_empty()).then_some(("cookie", cookies)))
            .map(|(name, value)| (name.to_owned(), value.as_bytes().to_vec()))
            .collect(),
    })
}
