//! Conversions of the files in `testdata/istio`, and what the controller makes of their results.

mod accounts;
mod authorization;
mod authorizers;
mod destination_rules;
mod entrances;
mod gateway_authorization;
mod gateways;
mod generator;
mod mesh_config;
mod missing;
mod ports;
mod reference;
mod routes;
mod verdicts;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use weft_mesh::request::Request;
use weft_model::settings::Release;

use super::{Conversion, Options, Severity, Verdict, convert};
use crate::cluster::Cluster;
use crate::config::tests::{Planned, namespace, outcomes, service};
use crate::gateway_api::Certificates;
use crate::kubernetes::Key;
use crate::names::{GATEWAY_CONTROLLER, NAMESPACE_KEY};
use crate::owners::tests::claimed;
use crate::testing::{compare, documents, pod, repository, settings, text};

fn options() -> Options {
    Options {
        namespace: "shop".to_owned(),
        root_namespace: "istio-system".to_owned(),
        weft_namespace: "weft".to_owned(),
        weft_image: Some("weft".to_owned()),
        trust_domains: Vec::new(),
        assumes_jwt_subject: false,
        has_all_services: false,
    }
}

fn seeded() -> StdRng {
    let seed = std::env::var("WEFT_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    eprintln!("replay with WEFT_SEED={seed}");
    StdRng::seed_from_u64(seed)
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

/// The mirrored namespace `shop` with `web`, and `api` in two versions.
fn shop() -> Vec<Value> {
    let class =
        json!({"kind": "GatewayClass", "metadata": {"name": "weft"}, "spec": {"controllerName": GATEWAY_CONTROLLER}});
    let mut objects = vec![namespace("shop"), namespace("weft"), class];
    objects[0]["metadata"]["labels"][NAMESPACE_KEY] = json!("mirror-only");
    objects[0]["metadata"]["labels"]["kubernetes.io/metadata.name"] = json!("shop");
    for (app, version) in [("api", "v1"), ("api", "v2"), ("web", "v1")] {
        let mut pod = pod("shop", &format!("{app}-{version}"), app, &json!({"app": app, "version": version}));
        pod["metadata"]["annotations"][NAMESPACE_KEY] = json!("shop");
        objects.push(pod);
    }
    objects.extend(["api", "web"].map(|app| service("shop", app, &json!({"app": app}))));
    objects
}

fn in_shop(objects: &[Value]) -> Conversion {
    convert([&shop()[..], objects].concat(), &options()).unwrap()
}

/// One of Istio's objects, from `NAMESPACE/NAME` and the fields of its spec in YAML's flow style.
fn istio(kind: &str, key: &str, spec: &str) -> Value {
    let (namespace, name) = key.split_once('/').unwrap();
    let group = if kind.contains("Auth") { "security" } else { "networking" };
    json!({
        "apiVersion": format!("{group}.istio.io/v1"), "kind": kind, "metadata": {"namespace": namespace, "name": name},
        "spec": documents(&format!("spec: {{{spec}}}"))[0]["spec"],
    })
}

/// A Deployment with the label `app` and the port 8080. `pod` has further fields of its template, in YAML's flow style.
fn deployment(key: &str, pod: &str) -> Value {
    let (namespace, name) = key.split_once('/').unwrap();
    let mut template = json!({
        "metadata": {"labels": {"app": name}},
        "spec": {"containers": [{"name": name, "ports": [{"containerPort": 8080}]}]},
    });
    json_patch::merge(&mut template, &documents(&format!("pod: {{{pod}}}"))[0]["pod"]);
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": namespace, "name": name},
        "spec": {"template": template},
    })
}

/// The ConfigMap with these fields of Istio's mesh configuration.
fn mesh_config(fields: &str) -> Value {
    let metadata = json!({"namespace": "istio-system", "name": "istio"});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"mesh": format!("{{{fields}}}")}})
}

/// The extension provider `guard` with its meshed pods and their Service.
fn guard() -> Vec<Value> {
    guard_with("headersToUpstreamOnAllow: [x-user, 'x-auth-*']")
}

fn guard_with(fields: &str) -> Vec<Value> {
    let settings = format!("service: guard.auth.svc.cluster.local, port: '80', {fields}");
    vec![
        mesh_config(&format!("extensionProviders: [{{name: guard, envoyExtAuthzHttp: {{{settings}}}}}]")),
        pod("auth", "guard", "guard", &json!({"app": "guard"})),
        service("auth", "guard", &json!({"app": "guard"})),
    ]
}

fn verdict(conversion: &Conversion, kind: &str, name: &str) -> Verdict {
    conversion.results.iter().find(|result| result.object.kind == kind && result.object.name == name).unwrap().verdict
}

/// The spec of the first resource whose name has this prefix; null if there is none.
fn printed<'a>(conversion: &'a Conversion, kind: &str, prefix: &str) -> &'a Value {
    let mut of_kind = conversion.resources.iter().filter(|resource| resource["kind"] == kind);
    let found = of_kind.find(|resource| text(&resource["metadata"]["name"]).starts_with(prefix));
    found.map_or(&Value::Null, |resource| &resource["spec"])
}

/// The controller's plan for a cluster with the converted resources.
fn planned(mut cluster: Vec<Value>, conversion: &Conversion) -> Planned {
    for mut resource in conversion
        .resources
        .iter()
        .filter(|resource| !["Deployment", "ServiceAccount", "EndpointSlice"].contains(&text(&resource["kind"])))
        .cloned()
    {
        if resource["kind"] == "Service" {
            resource["spec"]["clusterIP"] = resource["metadata"]["name"].clone();
        }
        cluster.push(resource);
    }

    let settings = settings().with_release(Release::V0_4);
    let cluster = claimed(&settings, &Cluster::default(), cluster);
    Planned::with_settings(settings, cluster, &[], &Certificates::default())
}

fn file(name: &str) -> Vec<Value> {
    documents(
        &std::fs::read_to_string(repository().join(format!("controlplane/k8s/testdata/istio/{name}.yaml"))).unwrap(),
    )
}

#[test]
fn files_convert_as_recorded_and_the_controller_accepts_the_results() {
    for name in ["traffic", "security", "egress", "refused"] {
        let conversion = in_shop(&file(name));
        let mut lines: Vec<_> = conversion.remarks.iter().map(ToString::to_string).collect();
        for resource in &conversion.resources {
            let key = Key::new(text(&resource["metadata"]["namespace"]), text(&resource["metadata"]["name"]));
            lines.push(format!("\n{} {key}\n{}", text(&resource["kind"]), resource["spec"]));
        }
        compare(
            &repository().join(format!("controlplane/k8s/testdata/istio/{name}.golden")),
            &(lines.join("\n") + "\n"),
        );
        assert_eq!(conversion.converted == conversion.read, name != "refused", "{name}");

        // A Gateway has no Secrets and no address here.
        for update in planned(shop(), &conversion).updates.iter().filter(|update| update.resource.kind != "Gateway") {
            assert!(update.faults.is_empty(), "{name}: {:?}: {:?}", update.object, update.faults);
        }
        let again = in_shop(&[file(name), conversion.resources.clone()].concat());
        assert_eq!(again.resources, conversion.resources, "{name}, with its own results in the input");
    }
}

#[test]
fn an_unknown_field_or_a_wrong_type_is_named_wherever_it_is() {
    for object in [file("traffic"), file("security")].into_iter().flatten().filter(|object| object["kind"] != "Pod") {
        let mut open = vec!["/spec".to_owned()];
        while let Some(pointer) = open.pop() {
            let mut changed = object.clone();
            let value = changed.pointer_mut(&pointer).unwrap();
            let mut named = pointer.rsplit('/').next().unwrap();
            if let Some(fields) = value.as_object_mut() {
                open.extend(fields.keys().map(|name| format!("{pointer}/{name}")));
                fields.insert("novel".to_owned(), json!([1]));
                named = "novel";
            } else if let Some(items) = value.as_array() {
                open.extend((0..items.len()).map(|position| format!("{pointer}/{position}")));
                *value = json!(1);
            } else {
                *value = json!([1]);
            }

            let remarks = in_shop(&[around_routes(), &[changed]].concat()).remarks;
            let is_named =
                remarks.iter().any(|remark| remark.severity == Severity::NotConverted && remark.field.contains(named));
            assert!(is_named, "{} {pointer}: {remarks:#?}", object["kind"]);
        }
    }
}

#[test]
fn a_denial_reaches_pods_without_ports_and_pods_that_join_by_a_label() {
    for (namespace, policy_namespace) in [("shop", "shop"), ("plain", "istio-system")] {
        let labels = json!({"app": "admin", "istio.io/dataplane-mode": "ambient"});
        let conversion = in_shop(&[
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "plain"}}),
            json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "admin", "namespace": namespace, "labels": labels},
                "spec": {"serviceAccountName": "api", "containers": [{"name": "admin"}]},
            }),
            json!({
                "apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy",
                "metadata": {"name": "nobody", "namespace": policy_namespace},
                "spec": {"selector": {"matchLabels": {"app": "admin"}}},
            }),
        ]);

        let intentions = printed(&conversion, "ServiceIntentions", "api");
        assert_eq!(intentions["destination"], json!({"name": "api", "namespace": namespace}));
        assert_eq!(intentions["sources"], json!([{"name": "*", "namespace": "*", "action": "deny"}]));
        assert!(printed(&conversion, "NetworkIntentions", "").is_null());
    }
}

#[test]
fn a_denial_holds_if_the_input_lacks_the_gateway_pods_or_the_port() {
    for (rule, denied, message) in [
        (json!({"from": [{"source": {"namespaces": ["istio-ingress"]}}]}), "edge", "identity of the Gateway shop/edge"),
        (json!({"to": [{"operation": {"ports": ["9999"]}}]}), "*", "--assume-all-services"),
        (json!({"to": [{"operation": {"notPorts": ["8080"]}}]}), "*", "--assume-all-services"),
    ] {
        let policy = json!({
            "apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", "metadata": {"name": "denial"},
            "spec": {"selector": {"matchLabels": {"app": "api"}}, "action": "DENY", "rules": [rule]},
        });
        let conversion = in_shop(&[file("security").remove(0), policy]);

        let intentions = conversion.resources.iter().find(|resource| resource["kind"] == "ServiceIntentions").unwrap();
        let sources = intentions["spec"]["sources"].as_array().unwrap();
        assert_eq!(sources.iter().find(|source| source["name"] == denied).unwrap()["action"], "deny");

        let remark = conversion.remarks.iter().find(|remark| remark.message.contains(message)).unwrap();
        assert_eq!(remark.severity, Severity::NotConverted);
    }
}

#[test]
fn a_host_is_denied_if_its_egress_gateway_does_more_than_forward() {
    let mut cases = Vec::new();
    for (position, pointer, field, value) in [
        (0, "/spec", "addresses", json!(["192.0.2.1"])),
        (1, "/spec/servers/0", "hosts", json!(["other.test"])),
        (1, "/spec/servers/0/tls", "mode", json!("MUTUAL")),
        (2, "/spec/tls/0/match/0", "sourceLabels", json!({"app": "web"})),
        (2, "/spec/tls/1/route/0/destination", "port", json!({"number": 8443})),
        (2, "/spec/tls/1/route/0/destination", "host", json!("proxy.test")),
        (3, "/metadata", "labels", json!({})),
    ] {
        let mut objects = file("egress");
        objects[position].pointer_mut(pointer).unwrap()[field] = value;
        cases.push(objects);
    }
    cases.push([file("egress"), vec![istio("AuthorizationPolicy", "exit/nobody", "")]].concat());

    for objects in cases {
        let conversion = in_shop(&objects);
        let sources = &printed(&conversion, "ServiceIntentions", "egress-")["sources"];
        assert_eq!(*sources, json!([{"name": "*", "namespace": "*", "action": "deny"}]), "{}", json!(objects));
    }
}

/// The subsets of `api`, and the Gateway `edge`.
fn around_routes() -> &'static [Value] {
    static OBJECTS: std::sync::LazyLock<Vec<Value>> = std::sync::LazyLock::new(|| file("traffic")[..2].to_vec());
    &OBJECTS
}

#[test]
fn the_first_matching_rule_gets_a_request_and_prefixes_are_text() {
    const PATHS: [&str; 7] = ["/", "/a", "/a/", "/ab", "/a/b", "/a/b/c", "/b"];
    let mut random = seeded();
    for _ in 0..8 {
        let mut rules = Vec::new();
        let mut http = Vec::new();
        for position in 0..random.random_range(1..25) {
            let rule = (
                pick(&mut random, &["exact", "prefix"]),
                pick(&mut random, &PATHS),
                pick(&mut random, &[None, Some("PUT"), Some("PUT")]),
            );
            let (form, path, method) = rule;
            rules.push(rule);
            http.push(json!({
                "match": [{"uri": {form: path}, "method": {"exact": method}}],
                "rewrite": {"uri": format!("/{position}-")},
                "route": [{"destination": {"host": "api", "subset": "v2"}}],
            }));
        }
        let object = json!({
            "apiVersion": "networking.istio.io/v1", "kind": "VirtualService", "metadata": {"name": "api"},
            "spec": {"hosts": ["api"], "http": http},
        });
        let conversion = in_shop(&[around_routes()[0].clone(), object]);
        let routes = planned(shop(), &conversion).routes_to(&Key::new("shop", "api"), "shop/web").unwrap();

        for (method, path) in PATHS.into_iter().flat_map(|path| [("GET", path), ("PUT", path)]) {
            let first = rules.iter().position(|(form, wanted, only)| {
                only.is_none_or(|only| only == method)
                    && (path == *wanted || (*form == "prefix" && path.starts_with(wanted)))
            });
            let expected =
                first.map_or("404".to_owned(), |at| format!("shop/api/api-v2 /{at}-{}", &path[rules[at].1.len()..]));
            let request = Request { method: method.to_owned(), path: path.to_owned(), ..Request::default() };
            assert_eq!(outcomes(routes.clone(), &request), expected, "{method} {path}: {rules:?}");
        }
    }
}

#[test]
fn the_rules_of_a_delegate_get_the_requests_of_the_delegating_rule() {
    let to = |host: &str| format!("route: [{{destination: {{host: {host}}}}}]");
    let root = format!(
        "hosts: [api], http: [{{match: [{{uri: {{prefix: /a}}}}], delegate: {{name: part}}}}, {{{}}}]",
        to("api")
    );
    for (path, expected) in [("/a/b", Verdict::Exact), ("/b", Verdict::NotConverted)] {
        let part = format!("http: [{{match: [{{uri: {{exact: {path}}}}}], {}}}, {{{}}}]", to("api"), to("web"));
        let conversion =
            in_shop(&[istio("VirtualService", "shop/api", &root), istio("VirtualService", "shop/part", &part)]);
        assert_eq!(verdict(&conversion, "VirtualService", "part"), expected, "{:?}", conversion.remarks);
        assert_eq!(verdict(&conversion, "VirtualService", "api"), Verdict::Exact, "{:?}", conversion.remarks);

        let rules = &printed(&conversion, "HTTPRoute", "api")["rules"];
        assert_eq!(rules[0]["backendRefs"].is_array(), expected == Verdict::Exact);
        assert_eq!(rules[1]["matches"][0]["path"]["value"], "/a");
        assert_eq!(rules[1]["backendRefs"][0]["name"], "web");
    }
}

#[test]
fn a_rule_that_turns_retries_off_is_told_about_connection_retries() {
    for (retries, is_noted) in [("retries: {attempts: 0},", true), ("retries: {attempts: 2},", false), ("", false)] {
        let spec = format!("hosts: [api], http: [{{{retries} route: [{{destination: {{host: api}}}}]}}]");
        let conversion = in_shop(&[istio("VirtualService", "shop/api", &spec)]);

        let remark = conversion.remarks.iter().find(|remark| remark.message.contains("cannot connect"));
        assert_eq!(remark.map(|remark| remark.severity), is_noted.then_some(Severity::Note), "{retries}");
    }
}
