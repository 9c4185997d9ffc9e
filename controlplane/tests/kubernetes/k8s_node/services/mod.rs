//! A Service leads a pod with a sidecar to the same pods and ports as kube-proxy does. Each call is made through both proxies.

mod changes;
mod members;
mod seeded;

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::time::Instant;

use futures::FutureExt as _;
use serde_json::{Value, json};
use weft_testkit::SECOND;
use weft_testkit::kubernetes::{apply, sh};

use super::{CLOSED, Diagnosis, SMALL, VALUES, add_to_mesh, intentions, until_available};

const MESHED: &str = "meshed";
const PROXIES: [&str; 2] = ["weft", "envoy"];
/// The proxy of a pod without a sidecar.
const NONE: &str = "none";

/// `CASES=ports,etcd` chooses cases.
#[tokio::test]
#[ignore = "needs a cluster, and takes minutes: make kubernetes FULL=1"]
async fn a_service_behaves_as_with_kube_proxy() {
    let _diagnosis = Diagnosis;
    sh(&format!("weft k8s install {VALUES} {SMALL} {CLOSED}")).await;
    add_to_mesh(MESHED).await;
    let allowed = ["one", "two", "etcd"].map(|to| intentions(to, &[("caller", "allow"), (to, "allow")]));
    apply(MESHED, &allowed.concat()).await;
    let callers = PROXIES.map(|proxy| App::new(proxy, "caller", proxy).yaml());
    let servers = [App::new("a", "one", "weft"), App::new("b", "two", "envoy"), App::new("plain", "one", NONE)];
    apply(MESHED, &[callers.concat(), servers.map(|app| app.yaml()).concat()].concat()).await;
    until_available(MESHED).await;
    let cases = [
        ("ports", members::each_port_leads_to_its_target().boxed_local()),
        ("addresses", members::pods_are_called_by_their_addresses().boxed_local()),
        ("settings", members::the_settings_of_a_service_apply().boxed_local()),
        ("backends", members::routes_lead_to_all_kinds_of_backends().boxed_local()),
        ("routes", changes::a_route_comes_and_goes().boxed_local()),
        ("selectors", changes::a_new_selector_fails_no_call().boxed_local()),
        ("rollout", changes::a_deployment_moves_into_the_mesh().boxed_local()),
        ("etcd", members::etcd_forms_its_cluster().boxed_local()),
        ("seeded", seeded::the_same_pods_and_ports_answer().boxed_local()),
    ];
    let mut failed = Vec::new();
    for (name, case) in cases {
        if std::env::var("CASES").ok().is_none_or(|chosen| chosen.contains(name)) {
            let start = Instant::now();
            failed.extend(AssertUnwindSafe(case).catch_unwind().await.is_err().then_some(name));
            eprintln!("{name}: {:?}", start.elapsed());
            sh(&format!("kubectl -n {MESHED} delete httproutes,services --all")).await;
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}

/// A Deployment whose pod answers `NAME:PORT` at each of `LISTENING`, and echoes lines at port 5000.
#[derive(Clone, Debug)]
struct App {
    name: &'static str,
    account: &'static str,
    proxy: &'static str,
    tier: &'static str,
    /// The declared ports. The first one has the name `main`.
    ports: Vec<u16>,
    is_ready: bool,
}

const LISTENING: [u16; 4] = [8080, 9090, 7070, 6060];

impl App {
    fn new(name: &'static str, account: &'static str, proxy: &'static str) -> Self {
        let tier = if account == "caller" { "front" } else { "back" };
        Self { name, account, proxy, tier, ports: vec![8080, 9090, 6060, 5000], is_ready: true }
    }

    fn yaml(&self) -> String {
        let Self { name, account, proxy, tier, .. } = self;
        let script = format!(
            r"for port in {}; do
                mkdir -p /tmp/$port/cgi-bin; echo {name}:$port >/tmp/$port/index.html
                printf '#!/bin/busybox sh\nsleep 17; echo; echo slow' >/tmp/$port/cgi-bin/slow; chmod +x /tmp/$port/cgi-bin/slow
                httpd -p $port -h /tmp/$port
              done
              nc -ll -p 5000 -e /bin/busybox cat &
              trap 'sleep 5; exit' TERM; sleep 3600 & wait",
            LISTENING.map(|port| port.to_string()).join(" ")
        );
        let port =
            |number: &u16| json!({"containerPort": number, "name": (*number == self.ports[0]).then_some("main")});
        let path = if self.is_ready { "/index.html" } else { "/missing" };
        let container = json!({
            "name": "app", "image": "test/app:1", "args": [script], "ports": Vec::from_iter(self.ports.iter().map(port)),
            "readinessProbe": {"httpGet": {"path": path, "port": 6060}, "periodSeconds": 2, "timeoutSeconds": 10},
        });
        let annotations = match *proxy {
            NONE => json!({"consul.hashicorp.com/connect-inject": "false"}),
            proxy => json!({"weft.internal/proxy": proxy}),
        };
        let template = json!({
            "metadata": {"labels": {"app": name, "tier": tier}, "annotations": annotations},
            "spec": {"serviceAccountName": account, "containers": [container]},
        });
        let spec = json!({"selector": {"matchLabels": {"app": name}}, "template": template});
        let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": account}});
        format!("---\n{account}\n{}", object("apps/v1", "Deployment", name, &spec))
    }
}

fn object(version: &str, kind: &str, name: &str, spec: &Value) -> String {
    format!("---\n{}\n", json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}))
}

/// A Service with these ports and targets, and the other fields of its `spec`. The port 80 declares HTTP.
fn service(name: &str, ports: &[(u16, impl serde::Serialize)], mut spec: Value) -> String {
    spec["ports"] = Value::from_iter(ports.iter().map(|(port, target)| {
        json!({"name": format!("p{port}"), "port": port, "targetPort": target, "appProtocol": (*port == 80).then_some("http")})
    }));
    object("v1", "Service", name, &spec)
}

/// A route from a port of a Service to one of another.
fn route(name: &str, parent: (&str, u16), backend: (&str, u16)) -> String {
    let spec = json!({
        "parentRefs": [{"group": "", "kind": "Service", "name": parent.0, "port": parent.1}],
        "rules": [{"backendRefs": [{"name": backend.0, "port": backend.1}]}],
    });
    object("gateway.networking.k8s.io/v1", "HTTPRoute", name, &spec)
}

async fn run_in((namespace, app): (&str, &str), script: &str) -> String {
    sh(&format!("kubectl -n {namespace} exec -i deployment/{app} -c app -- busybox sh <<'SCRIPT'\n{script}\nSCRIPT"))
        .await
}

async fn address_of(app: &str) -> String {
    sh(&format!("kubectl -n {MESHED} get pods -l app={app} -o 'jsonpath={{..status.podIP}}'")).await
}

/// Waits until the calls to each `HOST:PORT` get exactly these answers, which spaces separate; `closed` is a failure.
async fn until_answered(caller: (&str, &str), expected: &[(impl AsRef<str>, impl AsRef<str>)]) {
    let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<BTreeSet<_>>();
    let mut open: Vec<_> = expected.iter().map(|(to, answers)| (to.as_ref(), words(answers.as_ref()))).collect();
    let start = Instant::now();
    while !open.is_empty() {
        let calls = open.iter().map(|(to, answers)| {
            let options = "-sf --fail-early --connect-timeout 2 -m 10 -H 'connection: close'";
            format!("echo $(curl {options} 'http://{to}/?[1-{}]' || echo closed)\n", 10 * answers.len())
        });
        let output = run_in(caller, &calls.collect::<String>()).await;
        let mut lines = output.lines().map(words);
        let mut found = Vec::new();
        open.retain(|(_, answers)| {
            let line = lines.next().unwrap_or_default();
            (line != *answers).then(|| found.push(line)).is_some()
        });
        assert!(open.is_empty() || start.elapsed() < 40 * SECOND, "{caller:?} expects {open:?}, and gets {found:?}");
    }
}

async fn until_both_answered(expected: &[(&str, &str)]) {
    for proxy in PROXIES {
        until_answered((MESHED, proxy), expected).await;
    }
}
