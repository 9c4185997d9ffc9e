//! Random policies: the rules that sidecars get never allow more than Istio, and allow as much unless a remark says otherwise.

use rand::RngExt as _;
use serde_json::{Value, json};
use weft_mesh::authz::{evaluate, jwt_providers};
use weft_mesh::call::{Basis, Guard};
use weft_model::config_entry::MutualTlsMode;
use weft_model::intention::{Action, DefaultPolicy};
use weft_state::StateView;

use super::generator::{ADDRESSES, CALLERS, Generator};
use super::reference::{self, Call};
use super::{guard, options, pick, planned, seeded, shop};
use crate::istio::{Conversion, Options, Severity, convert};
use crate::testing::{items, text};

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
    let passes_authorizer = defaults.envoy_extensions.is_empty() || (call.is_approved && protocol.is_http());
    if !passes_authorizer || (protocol.is_http() && call.request.is_none()) {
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
