//! Random policies: a converted Gateway never admits more than Istio, and as much unless a remark says otherwise.

use std::net::IpAddr;

use rand::RngExt as _;
use serde_json::{Value, json};
use weft_mesh::request::Request;

use super::generator::{ADDRESS_SOURCES, ADDRESSES, Generator, OPERATIONS, SOURCES, policy};
use super::reference::{self, Call};
use super::{guard, in_shop, istio, pick, planned, printed, seeded, shop, verdict};
use crate::gateway_api::hostnames::intersection;
use crate::istio::{Conversion, Verdict};
use crate::testing::{items, text};

/// Rewrites `/a` to `/new`.
const RULES: &str = "[{match: [{uri: {exact: /b}}], route: [{destination: {host: web}}]}, \
                     {match: [{uri: {prefix: /a}}], rewrite: {uri: /new}, route: [{destination: {host: api}}]}, \
                     {route: [{destination: {host: api}}]}]";

fn policies(generator: &mut Generator, labels: &Value) -> Vec<Value> {
    let mut objects = Vec::new();
    let has_tokens = generator.random.random_bool(0.35);
    if has_tokens {
        let rules = ["one", "two"].map(|issuer| json!({"issuer": issuer, "jwksUri": "https://keys.test"}));
        objects.push(("RequestAuthentication", json!({"jwtRules": rules})));
    }
    for _ in 0..generator.random.random_range(1..3) {
        let rules = generator.some(0, |own| match own.random.random_range(0..10) {
            0 | 1 => own.rule(),
            _ if has_tokens && own.random.random_bool(0.7) => json!({"from": [{"source": own.fields(&SOURCES[3..4])}]}),
            2..5 => json!({"from": [{"source": own.fields(&ADDRESS_SOURCES)}]}),
            _ => json!({
                "from": own.some(0, |own| json!({"source": own.fields(&ADDRESS_SOURCES[..1])})),
                "to": [{"operation": own.fields(&[0, 1, 2, 4].map(|position| OPERATIONS[position]))}],
            }),
        });
        objects.push(("AuthorizationPolicy", json!({"action": generator.choose(&["ALLOW", "DENY"]), "rules": rules})));
    }
    if generator.random.random_bool(0.3) {
        objects.push(("AuthorizationPolicy", generator.custom()));
    }

    let for_gateway = |(number, (kind, mut spec)): (usize, (&str, Value))| {
        spec["selector"]["matchLabels"] = labels.clone();
        policy(kind, "istio-system", number, &spec)
    };
    objects.into_iter().enumerate().map(for_gateway).collect()
}

#[test]
fn gateways_never_admit_more_clients_than_istio() {
    let mut generator = Generator { random: seeded(), is_plain: false };
    let labels = json!({"istio": "ingressgateway"});
    let edge = istio(
        "Gateway",
        "shop/edge",
        "selector: {istio: ingressgateway}, servers: [{port: {number: 80, protocol: HTTP}, hosts: ['*']}]",
    );
    let mut split_exactly = 0;
    for round in 0..400 {
        let hosts = pick(&mut generator.random, &["'*'", "api.test, www.test"]);
        let routes = istio("VirtualService", "shop/all", &format!("hosts: [{hosts}], gateways: [edge], http: {RULES}"));
        let policies = policies(&mut generator, &labels);
        let conversion = in_shop(&[guard(), vec![edge.clone(), routes], policies.clone()].concat());

        let is_exact =
            conversion.results.iter().all(|result| matches!(result.verdict, Verdict::Exact | Verdict::Needless));
        split_exactly += usize::from(is_exact && !printed(&conversion, "TrafficPolicy", "istio-clients").is_null());
        if round % 10 == 0 {
            for update in
                planned(shop(), &conversion).updates.iter().filter(|update| update.resource.kind == "HTTPRoute")
            {
                assert!(update.faults.is_empty(), "{:?}\n{}", update.faults, json!(conversion.resources));
            }
        }

        for address in [ADDRESSES; 3].concat().iter().map(|address| address.parse().unwrap()) {
            let request = Request {
                authority: pick(&mut generator.random, &["api.test", "WWW.test"]).to_owned(),
                ..generator.request()
            };
            let token = generator.token();
            let call = Call {
                from: None,
                address,
                namespace: "istio-system",
                labels: &labels,
                port: 8080,
                request: Some(&request),
                token: &token,
                is_approved: generator.random.random_bool(0.5),
            };

            let in_istio = reference::allows(&policies, call);
            let in_weft = admits(&conversion, call, &request);
            assert!(
                in_weft == in_istio || (in_istio && !is_exact),
                "Istio allows: {in_istio}\n{call:?}\n{}\n{}",
                json!(policies),
                json!(conversion.resources)
            );
        }
    }
    assert!(split_exactly > 10, "too few routes enforced rules exactly: {split_exactly}");
}

#[test]
fn a_host_is_denied_with_any_port() {
    let rules = "rules: [{to: [{operation: {hosts: [admin.test, 'admin.test:*']}}]}]";
    let conversion = in_shop(&[
        istio(
            "Gateway",
            "shop/edge",
            "selector: {istio: ingressgateway}, servers: [{port: {number: 80, protocol: HTTP}, hosts: ['*']}]",
        ),
        istio(
            "VirtualService",
            "shop/all",
            "hosts: ['*'], gateways: [edge], http: [{route: [{destination: {host: api}}]}]",
        ),
        istio(
            "AuthorizationPolicy",
            "istio-system/admin",
            &format!("selector: {{matchLabels: {{istio: ingressgateway}}}}, action: DENY, {rules}"),
        ),
    ]);

    assert_eq!(conversion.converted, conversion.read, "{:?}", conversion.remarks);
    for (host, is_open) in [("admin.test", false), ("shop.test", true)] {
        let request = Request { authority: host.to_owned(), path: "/".to_owned(), ..Request::default() };
        assert_eq!(rule_for(&conversion, &request)["filters"].is_null(), is_open, "{host}");
    }
}

#[test]
fn a_split_rule_for_all_paths_is_reported_if_it_may_overtake_another_route() {
    let gateway = "selector: {istio: ingressgateway}, servers: [{port: {number: 80, protocol: HTTP}, hosts: ['*']}]";
    let route = |name: &str, prefix: &str| {
        let rule = format!("match: [{{uri: {{prefix: {prefix}}}}}], route: [{{destination: {{host: {name}}}}}]");
        istio("VirtualService", &format!("shop/{name}"), &format!("hosts: ['*'], gateways: [edge], http: [{{{rule}}}]"))
    };
    for (action, expected) in [("ALLOW", Verdict::NotConverted), ("DENY", Verdict::Exact)] {
        let rules = "rules: [{to: [{operation: {methods: [PUT]}}]}]";
        let spec = format!("selector: {{matchLabels: {{istio: ingressgateway}}}}, action: {action}, {rules}");
        let policy = istio("AuthorizationPolicy", "istio-system/methods", &spec);
        let conversion =
            in_shop(&[istio("Gateway", "shop/edge", gateway), route("api", "/"), route("web", "/web"), policy]);
        assert_eq!(verdict(&conversion, "AuthorizationPolicy", "methods"), expected);
    }
}

fn admits(conversion: &Conversion, call: Call<'_>, request: &Request) -> bool {
    let rule = rule_for(conversion, request);
    let is_named = |name: &Value| items(&rule["filters"]).iter().any(|filter| filter["extensionRef"]["name"] == *name);
    let mut policies = conversion.resources.iter().filter(|resource| {
        resource["kind"] == "TrafficPolicy"
            && (resource["spec"]["targetRefs"].is_array() || is_named(&resource["metadata"]["name"]))
    });

    let is_admitted = policies.all(|policy| passes(&policy["spec"]["sourceRanges"], call.address))
        && gateway_accepts(conversion, call.token)
        && (call.is_approved || !is_checked(conversion, request));
    if is_admitted {
        let expected = request.path.strip_prefix("/a").map_or(request.path.clone(), |rest| format!("/new{rest}"));
        assert_eq!(forwarded_path(rule, &request.path), expected, "{rule}");
    }
    is_admitted
}

/// The first matching rule of the routes with the most specific host name.
fn rule_for<'a>(conversion: &'a Conversion, request: &Request) -> &'a Value {
    let host = request.authority.to_lowercase();
    let specificity = |route: &Value| match items(&route["spec"]["hostnames"]) {
        [] => Some(0),
        names => names.iter().map(text).filter(|name| intersection(name, &host).is_some()).map(str::len).max(),
    };
    let routes: Vec<_> = conversion.resources.iter().filter(|resource| resource["kind"] == "HTTPRoute").collect();
    let best = routes.iter().filter_map(|route| specificity(route)).max();

    let matches = |rule: &&Value| {
        let given = &rule["matches"][0];
        let path = text(&given["path"]["value"]);
        let has_path = match text(&given["path"]["type"]) {
            "Exact" => request.path == path,
            "PathPrefix" => request.path.starts_with(path),
            _ => weft_model::regexp::compile(&format!("^(?:{path})$")).unwrap().is_match(&request.path),
        };
        has_path && (given["method"].is_null() || given["method"] == request.method)
    };
    let own = routes.into_iter().filter(|route| specificity(route) == best);
    own.flat_map(|route| items(&route["spec"]["rules"])).find(matches).unwrap()
}

fn forwarded_path(rule: &Value, path: &str) -> String {
    let Some(new) = items(&rule["filters"]).iter().find_map(|filter| filter["urlRewrite"].get("path")) else {
        return path.to_owned();
    };
    match new["replacePrefixMatch"].as_str() {
        Some(prefix) => path.replacen(text(&rule["matches"][0]["path"]["value"]), prefix, 1),
        None => text(&new["replaceFullPath"]).to_owned(),
    }
}

fn passes(ranges: &Value, address: IpAddr) -> bool {
    ranges.as_object().into_iter().flatten().all(|(name, networks)| {
        let is_listed =
            items(networks).iter().any(|network| text(network).parse::<ipnet::IpNet>().unwrap().contains(&address));
        is_listed == name.starts_with("allow")
    })
}

fn gateway_accepts(conversion: &Conversion, token: &Value) -> bool {
    let has_claim = |claim: &Value| {
        let found = &token[text(&claim["path"][0])];
        *found == claim["value"] || items(found).contains(&claim["value"])
    };
    let fits = |provider: &Value| {
        printed(conversion, "JWTProvider", text(&provider["name"]))["issuer"] == token["iss"]
            && items(&provider["verifyClaims"]).iter().all(has_claim)
    };
    let required = &printed(conversion, "TrafficPolicy", "edge-tokens")["jwt"];
    required.is_null() || items(&required["providers"]).iter().any(fits)
}

/// Whether any TrafficPolicy sends the request to its authorization service.
fn is_checked(conversion: &Conversion, request: &Request) -> bool {
    let host = request.authority.to_lowercase();
    let matches = |rule: &Value| {
        let fields = [
            ("hosts", "notHosts", &host),
            ("paths", "notPaths", &request.path),
            ("methods", "notMethods", &request.method),
        ];
        let has_fields = fields.iter().all(|(listed, excluded, value)| {
            let is_in = |list: &str| items(&rule[list]).iter().any(|pattern| reference::fits(text(pattern), value));
            (rule[listed].is_null() || is_in(listed)) && !is_in(excluded)
        });
        has_fields && request.headers.iter().all(|(name, _)| !items(&rule["withoutHeaders"]).contains(&json!(name)))
    };
    let mut checks =
        conversion.resources.iter().map(|resource| &resource["spec"]["extAuthz"]).filter(|check| !check.is_null());
    checks.any(|check| check["rules"].is_null() || items(&check["rules"]).iter().any(matches))
}
