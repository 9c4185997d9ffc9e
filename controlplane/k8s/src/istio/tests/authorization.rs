//! Random policies: the rules that proxies get never allow more than Istio, and allow as much unless a remark says otherwise.

use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use weft_mesh::authz::{evaluate, jwt_providers};
use weft_mesh::call::{Basis, Guard};
use weft_mesh::request::Request;
use weft_model::config_entry::MutualTlsMode;
use weft_model::intention::{Action, DefaultPolicy};
use weft_state::StateView;

use super::reference::{self, Call};
use super::{around_routes, guard, in_shop, options, pick, planned, printed, seeded, shop};
use crate::istio::{Conversion, Options, Severity, convert};
use crate::testing::{items, text};

/// A field with its negation, and its values.
type Choices = ([&'static str; 2], &'static [&'static str]);

const NETWORKS: &[&str] = &["10.0.0.0/8", "10.1.0.7/16", "192.0.2.0/24"];
const ADDRESSES: [&str; 4] = ["10.1.0.1", "10.2.0.1", "192.0.2.1", "2001:db8::1"];
const ADDRESS_SOURCES: [Choices; 2] =
    [(["ipBlocks", "notIpBlocks"], NETWORKS), (["remoteIpBlocks", "notRemoteIpBlocks"], NETWORKS)];

/// In each list, the last choices are those that weft cannot express.
const SOURCES: [Choices; 8] = [
    (
        ["principals", "notPrincipals"],
        &[
            "*",
            "cluster.local/ns/shop/sa/web",
            "cluster.local/ns/shop/sa/api",
            "cluster.local/ns/bank/*",
            "*/ns/default/sa/job",
        ],
    ),
    (["namespaces", "notNamespaces"], &["shop", "bank", "default", "*"]),
    (["serviceAccounts", "notServiceAccounts"], &["shop/web", "bank/web"]),
    (["requestPrincipals", "notRequestPrincipals"], &["one/ann", "two/ann", "*/bob"]),
    (["principals", "notPrincipals"], &["*/sa/web", "cluster.local/ns/shop/sa/w*", "other/ns/shop/sa/web"]),
    (["namespaces", "notNamespaces"], &["sh*", "*nk"]),
    (["requestPrincipals", "notRequestPrincipals"], &["*", "one/*", "one/a*"]),
    ADDRESS_SOURCES[0],
];
const OPERATIONS: [Choices; 6] = [
    (["methods", "notMethods"], &["GET", "POST", "PUT", "*"]),
    (["paths", "notPaths"], &["/a", "/a*", "/a/*", "/a/b", "/b", "*"]),
    (["hosts", "notHosts"], &["api.test", "*.test", "www.*"]),
    (["ports", "notPorts"], &["8080", "9090"]),
    (["paths", "notPaths"], &["*.js", "/a/{*}", "/a*"]),
    (["methods", "notMethods"], &["P*", "GTE"]),
];
const CONDITIONS: [(&str, &[&str]); 4] = [
    ("request.headers[x-team]", &["red", "blue", "r*", "*ue", "*"]),
    ("request.auth.claims[groups]", &["ops", "dev"]),
    ("request.auth.claims[scope]", &["read", "w*"]),
    ("connection.sni", &["api.test", "other"]),
];
const CALLERS: [(&str, &str); 7] = [
    ("shop", "web"),
    ("shop", "api"),
    ("shop", "worker"),
    ("bank", "web"),
    ("default", "job"),
    ("default", "web"),
    ("shed", "x"),
];

struct Generator {
    random: StdRng,
    /// Whether to use only what weft can express.
    is_plain: bool,
}

impl Generator {
    fn some(&mut self, least: usize, item: impl Fn(&mut Self) -> Value) -> Vec<Value> {
        let count = least + pick(&mut self.random, &[0, 0, 1, 1, 2]);
        (0..count).map(|_| item(self)).collect()
    }

    fn choose<T: Copy>(&mut self, choices: &[T]) -> T {
        pick(&mut self.random, if self.is_plain { &choices[..choices.len() / 2] } else { choices })
    }

    fn fields(&mut self, choices: &[Choices]) -> Value {
        let mut fields = json!({});
        for _ in 0..self.random.random_range(1..3) {
            let (names, values) = self.choose(choices);
            let name = pick(&mut self.random, &names);
            fields[name] = self.some(1, |own| json!(pick(&mut own.random, values))).into();
        }
        fields
    }

    fn rule(&mut self) -> Value {
        let mut rule = json!({
            "from": self.some(0, |own| json!({"source": own.fields(&SOURCES)})),
            "to": self.some(0, |own| json!({"operation": own.fields(&OPERATIONS)})),
        });
        if self.random.random_bool(0.4) {
            let (key, values) = self.choose(&CONDITIONS);
            rule["when"] = json!([self.fields(&[(["values", "notValues"], values); 2])]);
            rule["when"][0]["key"] = json!(key);
        }
        rule
    }

    fn policies(&mut self) -> Vec<Value> {
        let mut specs = Vec::new();
        for _ in 0..self.random.random_range(1..4) {
            let action = pick(&mut self.random, &["ALLOW", "DENY"]);
            specs.push(("AuthorizationPolicy", json!({"action": action, "rules": self.some(0, Self::rule)})));
        }
        if !self.is_plain && self.random.random_bool(0.4) {
            specs.push(("AuthorizationPolicy", self.custom()));
        }
        for issuer in ["one", "two"] {
            if self.random.random_bool(0.4) {
                specs.push((
                    "RequestAuthentication",
                    json!({"jwtRules": [{"issuer": issuer, "jwksUri": "https://keys.test"}]}),
                ));
            }
            if self.random.random_bool(0.4) {
                let mut mode = || json!({"mode": self.choose(&["STRICT", "PERMISSIVE", "UNSET", "DISABLE"])});
                specs.push(("PeerAuthentication", json!({"mtls": mode(), "portLevelMtls": {"9090": mode()}})));
            }
        }

        let mut policies = Vec::new();
        for (kind, mut spec) in specs {
            if let Some((key, value)) =
                self.choose(&[None, Some(("app", "api")), Some(("version", "v1")), Some(("app", "web"))])
            {
                spec["selector"]["matchLabels"][key] = json!(value);
            }
            policies.push(policy(
                kind,
                pick(&mut self.random, &["shop", "shop", "istio-system"]),
                policies.len(),
                &spec,
            ));
        }
        policies
    }

    fn custom(&mut self) -> Value {
        let rules = self.some(1, |own| {
            let mut rule = own.rule();
            if own.random.random_bool(0.7) {
                rule["from"].take();
            }
            rule
        });
        json!({"action": "CUSTOM", "provider": {"name": "guard"}, "rules": rules})
    }

    fn request(&mut self) -> Request {
        let team = pick(&mut self.random, &[None, Some("red"), Some("blue"), Some("rose")]);
        let path = self.choose(&["/a", "/ab", "/a/b", "/b", "/a/x.js", "/a/b/c", "/a;x", "/a%2Fb"]);
        Request {
            method: pick(&mut self.random, &["GET", "POST", "PUT", "PURGE"]).to_owned(),
            path: path.to_owned(),
            authority: pick(&mut self.random, &["api.test", "API.test", "www.test", "api"]).to_owned(),
            headers: Vec::from_iter(team.map(|team| ("x-team".to_owned(), team.into()))),
            ..Request::default()
        }
    }

    fn token(&mut self) -> Value {
        let random = &mut self.random;
        let token = json!({
            "iss": pick(random, &["one", "two"]),
            "sub": pick(random, &[Some("ann"), Some("bob"), None]),
            "groups": [pick(random, &["ops", "x"]), pick(random, &["dev", "y"])],
            "scope": pick(random, &["read", "read write", ""]),
        });
        if random.random_bool(0.6) { token } else { Value::Null }
    }
}

fn policy(kind: &str, namespace: &str, number: usize, spec: &Value) -> Value {
    let metadata = json!({"namespace": namespace, "name": format!("p{number}")});
    json!({"apiVersion": "security.istio.io/v1", "kind": kind, "metadata": metadata, "spec": spec})
}

/// Gives all pods and Services the port 9090, with this name.
fn shop_with_port(name: &str) -> Vec<Value> {
    let mut objects = shop();
    for object in &mut objects {
        if let Some(Value::Array(ports)) = object.pointer_mut("/spec/ports") {
            ports.push(json!({"name": name, "port": 9090, "targetPort": 9090}));
        } else if let Some(Value::Array(ports)) = object.pointer_mut("/spec/containers/0/ports") {
            ports.push(json!({"name": "second", "containerPort": 9090}));
        }
    }
    objects
}

/// The account of a pod of `shop` after the patches, or else its original one.
fn patched<'a>(conversion: &'a Conversion, pod: &str, original: &'a str) -> &'a str {
    conversion.patches.iter().find(|patch| patch.workload.name == pod).map_or(original, |patch| &patch.account)
}

/// The decision of a sidecar of this account of `shop`, in an open namespace.
fn weft_allows(view: &StateView<'_>, conversion: &Conversion, called: &str, call: Call<'_>) -> bool {
    let name = format!("shop/{called}");
    let service = name.as_str().into();
    let defaults = view.service_defaults(&name).unwrap_or_default();
    let Some((namespace, account)) = call.from else {
        let networks = conversion
            .resources
            .iter()
            .filter(|resource| resource["kind"] == "NetworkIntentions" && resource["metadata"]["name"] == called);
        let mut sources = networks.flat_map(|resource| items(&resource["spec"]["sources"]));
        return defaults.mutual_tls_mode != MutualTlsMode::Strict || sources.any(|source| source["port"] == call.port);
    };

    let guard = Guard::of(view, DefaultPolicy::Allow, (&service, Basis::Registrations), &|_| true);
    let protocol = guard.ports.strictest(if call.port == 9090 { "second" } else { "" });
    let is_refused_by_authorizer = !defaults.envoy_extensions.is_empty() && !(call.is_approved && protocol.is_http());
    if is_refused_by_authorizer || (protocol.is_http() && call.request.is_none()) {
        return false;
    }

    let mut request = if protocol.is_http() { call.request.cloned() } else { None };
    let providers = jwt_providers(guard.intentions(""));
    if let Some(request) = &mut request
        && !call.token.is_null()
        && !providers.is_empty()
    {
        let valid =
            providers.into_iter().find(|name| view.jwt_provider(name).unwrap().issuer == text(&call.token["iss"]));
        let Some(name) = valid else { return false };
        request.tokens.insert(name.to_owned(), call.token.clone());
    }

    let mut compiled = guard.compiled(view, protocol);
    compiled.trust_domain = "mesh.test".to_owned();
    evaluate(&compiled, &format!("spiffe://mesh.test/ns/{namespace}/dc/dc1/svc/{account}"), request.as_ref())
        == Action::Allow
}

#[test]
fn sidecars_never_allow_more_than_istio_and_allow_less_only_with_a_remark() {
    let mut generator = Generator { random: seeded(), is_plain: false };
    let mut exact = [0; 2];
    for round in 0..120 {
        generator.is_plain = round % 2 == 0;
        let second = generator.choose(&["http-admin", "tcp", "detected"]);
        let mut cluster = shop_with_port(second);
        let policies = generator.policies();

        // In some rounds, the cluster has a port that the converter does not see.
        let has_all_services = round % 3 != 0;
        let known = if has_all_services { cluster.clone() } else { shop() };
        let conversion =
            convert([known, guard(), policies.clone()].concat(), &Options { has_all_services, ..options() }).unwrap();
        let is_patched = generator.random.random_bool(0.7);
        for pod in cluster.iter_mut().filter(|object| is_patched && object["kind"] == "Pod") {
            let account =
                patched(&conversion, text(&pod["metadata"]["name"]), text(&pod["spec"]["serviceAccountName"]))
                    .to_owned();
            pod["spec"]["serviceAccountName"] = account.into();
        }
        let state = planned(cluster, &conversion).state;
        let is_complete = conversion.remarks.iter().all(|remark| {
            let is_mended = is_patched && remark.message.contains("The output has new accounts");
            remark.severity == Severity::Note
                || is_mended
                || remark
                    .message
                    .starts_with("callers without a proxy are refused, because weft cannot apply the rules to them (")
        });

        for _ in 0..20 {
            let request = generator.request();
            let token = generator.token();
            let random = &mut generator.random;
            let version = pick(random, &["v1", "v2"]);
            let labels = json!({"app": "api", "version": version});
            let port = pick(random, &[8080, 9090]);
            let is_http = port == 8080 || second == "http-admin" || (second == "detected" && random.random_bool(0.5));
            let call = Call {
                from: if random.random_bool(0.85) { Some(pick(random, &CALLERS)) } else { None },
                address: pick(random, &ADDRESSES).parse().unwrap(),
                namespace: "shop",
                labels: &labels,
                port,
                request: is_http.then_some(&request),
                token: &token,
                is_approved: random.random_bool(0.5),
            };

            let mut called = "api";
            let mut in_mesh = call;
            if is_patched {
                called = patched(&conversion, &format!("api-{version}"), called);
                if let Some(("shop", account)) = call.from {
                    in_mesh.from = Some(("shop", patched(&conversion, &format!("{account}-v1"), account)));
                }
            }

            let in_istio = reference::allows(&policies, call);
            let in_weft = weft_allows(&StateView::new(&state), &conversion, called, in_mesh);
            let is_exact = is_complete
                && call.from.is_some()
                && (has_all_services || port == 8080)
                && !request.path.contains([';', '%']);
            exact[usize::from(in_istio)] += usize::from(is_exact);
            assert!(
                in_weft == in_istio || (in_istio && !is_exact),
                "Istio allows: {in_istio}, with port {second}\n{call:?}\n{}\n{}",
                json!(policies),
                json!(conversion.resources)
            );
        }
    }
    assert!(exact.iter().all(|count| *count > 60), "too few denied or allowed calls were compared exactly: {exact:?}");
}

#[test]
fn gateways_never_admit_more_clients_than_istio() {
    let mut generator = Generator { random: seeded(), is_plain: false };
    let labels = json!({"istio": "ingressgateway"});
    for _ in 0..400 {
        let mut objects = vec![around_routes()[1].clone()];
        let has_tokens = generator.random.random_bool(0.5);
        if has_tokens {
            let rules = ["one", "two"].map(|issuer| json!({"issuer": issuer, "jwksUri": "https://keys.test"}));
            let spec = json!({"selector": {"matchLabels": labels}, "jwtRules": rules});
            objects.push(policy("RequestAuthentication", "istio-system", 0, &spec));
        }
        for number in 0..generator.random.random_range(1..3) {
            let rules = generator.some(0, |own| {
                if own.random.random_bool(0.2) {
                    own.rule()
                } else if has_tokens && own.random.random_bool(0.7) {
                    json!({"from": [{"source": own.fields(&SOURCES[3..4])}]})
                } else {
                    json!({"from": [{"source": own.fields(&ADDRESS_SOURCES)}]})
                }
            });
            let spec = json!({"selector": {"matchLabels": labels}, "action": generator.choose(&["ALLOW", "DENY"]), "rules": rules});
            objects.push(policy("AuthorizationPolicy", "istio-system", number, &spec));
        }
        if generator.random.random_bool(0.4) {
            let mut spec = generator.custom();
            spec["selector"]["matchLabels"] = labels.clone();
            objects.push(policy("AuthorizationPolicy", "istio-system", 9, &spec));
        }
        let conversion = in_shop(&[guard(), objects.clone()].concat());

        for address in ADDRESSES.map(|address| address.parse::<std::net::IpAddr>().unwrap()) {
            let mut lists = conversion
                .resources
                .iter()
                .filter_map(|resource| resource["spec"]["sourceRanges"].as_object())
                .flatten();
            let token = generator.token();
            let request = generator.request();
            let is_approved = generator.random.random_bool(0.5);
            let in_weft = gateway_accepts(&conversion, &token)
                && (is_approved || !is_checked(&conversion, &request))
                && lists.all(|(name, networks)| {
                    let is_listed = items(networks)
                        .iter()
                        .any(|network| text(network).parse::<ipnet::IpNet>().unwrap().contains(&address));
                    is_listed == name.starts_with("allow")
                });

            let call = Call {
                from: None,
                address,
                namespace: "istio-system",
                labels: &labels,
                port: 8080,
                request: Some(&request),
                token: &token,
                is_approved,
            };
            let in_istio = reference::allows(&objects, call);
            assert!(
                in_weft == in_istio || (in_istio && conversion.converted < conversion.read),
                "{call:?}\n{}",
                json!(objects)
            );
        }
    }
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
