//! Tenants with equal names, and a namespace that moves into its own namespace of the mesh under calls.

use weft_testkit::kubernetes::{apply, sh, try_sh, until_prints};

use super::{
    CLOSED, Diagnosis, SMALL, VALUES, add_to_mesh, application, curl, intentions, service, until_answers,
    until_available, weft,
};
use crate::k8s_api::resources::resource;

const ENVOY: &str = "weft.internal/proxy: envoy";

async fn install() {
    sh(&format!("weft k8s install {VALUES} {SMALL} {CLOSED}")).await;
}

/// Applies objects as the user who has the role `edit` in this namespace.
async fn apply_as_tenant(namespace: &str, yaml: &str) -> Result<String, String> {
    try_sh(&format!("kubectl --as {namespace} -n {namespace} apply -f - 2>&1 <<'YAML'\n{yaml}\nYAML")).await
}

fn route(name: &str, parent: &str, rule: &str) -> String {
    format!(
        "---\n{{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {{name: {name}}},
          spec: {{parentRefs: [{{{parent}}}], rules: [{{{rule}}}]}}}}\n"
    )
}

#[tokio::test]
#[ignore = "needs a cluster, and takes minutes: make nightly"]
async fn tenants_with_equal_names_are_apart() {
    let _diagnosis = Diagnosis;
    install().await;
    for (team, of_orders, of_db) in [("team-a", "", ENVOY), ("team-b", ENVOY, "")] {
        sh(&format!(
            "kubectl create namespace {team}; kubectl label namespace {team} weft.internal/inject=enabled
             kubectl -n {team} create rolebinding edit --clusterrole edit --user {team}"
        ))
        .await;
        let upstream = "consul.hashicorp.com/connect-service-upstreams: 'db:5000, team-a/db:5001'";
        let objects = [
            application(
                "orders",
                "orders",
                &format!("{}, {of_orders}", upstream.replace(&format!(", {team}/db:5001"), "")),
            ),
            application(&format!("db-of-{team}"), "db", of_db),
            service("db", "app: db").replace("targetPort: http", "targetPort: http, appProtocol: http"),
            intentions("db", &[("orders", "allow")]),
        ];
        apply_as_tenant(team, &objects.concat()).await.unwrap();
    }
    for team in ["team-a", "team-b"] {
        until_available(team).await;
        until_answers(&curl(team, "orders", "http://db/"), &format!("db-of-{team}")).await;
    }
    what_concerns_others_is_refused().await;
    what_is_admitted_stays_in_its_namespace().await;
    the_token_of_a_pod_only_runs_its_proxy().await;

    let all_of_b = "{destination: {name: db}, sources: [{name: '*', namespace: team-b, action: allow}]}";
    apply_as_tenant("team-a", &resource("ServiceIntentions", "db", all_of_b)).await.unwrap();
    until_answers(&curl("team-b", "orders", "http://db.team-a:9090/"), "admin").await;
}

async fn what_concerns_others_is_refused() {
    let open = |destination: &str| {
        let sources = "[{name: orders, namespace: team-b, action: allow}]";
        ("ServiceIntentions", format!("{{destination: {{{destination}}}, sources: {sources}}}"))
    };
    let destinations = ["name: team-a/db", "name: db, namespace: team-a", "name: '*', namespace: '*'", "name: '*/*'"];
    let others = [
        ("ServiceResolver", "{name: team-a/db, redirect: {service: team-b/db}}"),
        ("ServiceResolver", "{name: default/k8s_dc1_team-a_db}"),
        ("ServiceDefaults", "{destination: {addresses: [10.96.0.99], port: 80}}"),
        ("TerminatingGateway", "{services: [{name: db, namespace: team-a}]}"),
        ("TerminatingGateway", "{services: [{name: team-a/*}]}"),
    ];
    for (kind, spec) in destinations.map(open).into_iter().chain(others.map(|(kind, spec)| (kind, spec.to_owned()))) {
        let refusal = apply_as_tenant("team-b", &resource(kind, "other", &spec)).await.unwrap_err();
        assert!(refusal.contains("denied the request"), "{spec}: {refusal}");
    }
    for kind in ["Mesh", "ProxyDefaults", "ExportedServices", "JWTProvider", "Invariant"] {
        assert!(apply_as_tenant("team-b", &resource(kind, "other", "{}")).await.unwrap_err().contains("Forbidden"));
    }
    for command in ["-n team-a get serviceintentions", "label namespace team-b weft.internal/namespace=default"] {
        assert!(try_sh(&format!("kubectl --as team-b {command}")).await.unwrap_err().contains("Forbidden"));
    }
    let borrowed =
        "kubectl --as team-b -n team-b annotate serviceaccount default consul.hashicorp.com/service-name=team-a/orders
                    kubectl --as team-b -n team-b run borrowed --image test/app:1";
    assert!(try_sh(borrowed).await.unwrap_err().contains("cannot be the name of a service"));
}

async fn what_is_admitted_stays_in_its_namespace() {
    let everybody = "{destination: {name: '*'}, sources: [{name: '*', namespace: '*', action: allow}]}";
    let to_own = "matches: [{path: {value: /}}], backendRefs: [{name: db, port: 80}]";
    let objects = [
        resource("ServiceIntentions", "all", everybody),
        resource("ServiceResolver", "orders", "{redirect: {service: bob}}"),
        "---\n{apiVersion: v1, kind: Service, spec: {ports: [{port: 80}]},
          metadata: {name: theirs, annotations: {consul.hashicorp.com/connect-service: team-a/db}}}\n"
            .to_owned(),
    ];
    apply_as_tenant("team-b", &objects.concat()).await.unwrap();
    sh("kubectl --as team-b -n team-b annotate --overwrite pods --all weft.internal/namespace=team-a \
          consul.hashicorp.com/service-tags=k8s_team-a_db
        kubectl --as team-b -n team-b wait --for condition=Synced weft --all --timeout 60s")
    .await;
    let pod = sh("kubectl -n team-a get pods -l app=db -o 'jsonpath={..status.podIP}'").await + ":8080";
    sh(&weft("proxies --wait 0 --timeout 60s")).await;
    for host in ["db.team-a", "db.team-a:9090", "theirs", "127.0.0.1:5001", &pod] {
        assert!(try_sh(&curl("team-b", "orders", &format!("--fail http://{host}/"))).await.is_err(), "{host}");
    }

    // The routes of a consumer apply to its own calls.
    let routes = [("consumer", "name: db, namespace: team-a"), ("theirs", "name: theirs")]
        .map(|(name, parent)| route(name, &format!("group: '', kind: Service, port: 80, {parent}"), to_own));
    apply_as_tenant("team-b", &routes.concat()).await.unwrap();
    until_answers(&curl("team-b", "orders", "http://db.team-a/"), "db-of-team-b").await;
    sh(&weft("proxies --wait 0 --timeout 60s")).await;
    let calls = format!("-H 'connection: close' 'http://{{db,127.0.0.1:5000,{pod}}}/?[1-10]' | sort -u");
    assert_eq!(sh(&curl("team-a", "orders", &calls)).await, "db-of-team-a");
}

async fn the_token_of_a_pod_only_runs_its_proxy() {
    let of_proxy = |command: &str| {
        format!("kubectl --as team-b -n team-b exec deployment/db-of-team-b -c weft-proxy -- weft {command}")
    };
    assert!(sh(&of_proxy("acl token read --self")).await.contains("team-b/db"));
    for command in [
        "catalog services",
        "config read --kind service-intentions --name team-a/db",
        "services register --name db --namespace team-b --address 10.96.0.99",
        "edges",
    ] {
        let refusal = try_sh(&of_proxy(command)).await.unwrap_err();
        assert!(refusal.contains("weft/proxy"), "{command}: {refusal}");
    }
}

const GATEWAY: &str = "---
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: edge},
 spec: {gatewayClassName: weft, listeners: [{name: http, port: 80, protocol: HTTP}]}}
";

#[tokio::test]
#[ignore = "needs a cluster, and takes minutes: make nightly"]
async fn a_namespace_moves_under_calls() {
    let _diagnosis = Diagnosis;
    install().await;
    let upstream = "consul.hashicorp.com/connect-service-upstreams: 'api:5000'";
    let of_shop = [
        application("api", "api", ""),
        application("web", "web", upstream),
        service("api", "app: api"),
        intentions("api", &[("web", "allow"), ("edge", "allow"), ("bank", "allow")]),
        GATEWAY.to_owned(),
        route("site", "name: edge", "backendRefs: [{name: api, port: 80}]"),
    ];
    let of_bank = [
        application("bank", "bank", &format!("{upstream}, {ENVOY}")),
        service("bank", "app: bank"),
        intentions("bank", &[("web", "allow")]),
    ];
    for (namespace, objects) in [("shop", of_shop.concat()), ("bank", of_bank.concat())] {
        add_to_mesh(namespace).await;
        apply(namespace, &objects).await;
    }
    sh("kubectl -n shop wait --for condition=Programmed gateway/edge --timeout 90s").await;
    tokio::join!(until_available("shop"), until_available("bank"));
    let from_web = "api,api:9090,127.0.0.1:5000,bank.bank";
    let from_bank = "api.shop,api.shop:9090,edge.shop";
    until_answers(&curl("bank", "bank", "http://edge.shop/"), "api").await;
    until_answers(&curl("shop", "web", "http://bank.bank/"), "bank").await;

    let restart = "kubectl -n shop rollout restart deployment/api deployment/edge
                   kubectl -n shop rollout status deployment --timeout 240s";
    let moving = async {
        sh("kubectl label --overwrite namespace shop weft.internal/namespace=mirror").await;
        until_prints("weft k8s check", "shop: restart the pods that have their former names").await;
        apply("shop", &application("new-web", "web", &format!("{upstream}, {ENVOY}"))).await;
        until_available("shop").await;
        under_calls(("shop", "new-web"), from_web, async {
            sh(restart).await;
            until_prints("weft k8s check", ", 1 in all").await;
        })
        .await;
    };
    let with_upstream = format!("{from_bank},127.0.0.1:5000");
    under_calls(("bank", "bank"), &with_upstream, under_calls(("shop", "web"), from_web, moving)).await;

    let ending = async {
        sh("kubectl -n shop delete deployment web").await;
        for line in [
            "the last pod with a former name is gone",
            "ServiceIntentions bank/bank names default/web: write it for shop/web",
            "in ServiceIntentions shop/api, bank will mean shop/bank",
            "names default/api: write it for shop/api",
        ] {
            until_prints("weft k8s check", line).await;
        }
        apply("bank", &intentions("bank", &[("shop/web", "allow")])).await;
        apply("shop", &intentions("api", &[("web", "allow"), ("edge", "allow"), ("default/bank", "allow")])).await;
        sh("kubectl label --overwrite namespace shop weft.internal/namespace=mirror-only").await;
        until_prints("weft k8s check", "ok    no namespace is moving").await;
        sh(&weft("proxies --wait 0 --timeout 60s")).await;
    };
    under_calls(("bank", "bank"), from_bank, under_calls(("shop", "new-web"), from_web, ending)).await;
    assert!(try_sh(&weft("config read --kind service-intentions --name api")).await.is_err());
}

/// Calls hosts from the pod of a Deployment during some work. No call may fail.
async fn under_calls((namespace, from): (&str, &str), hosts: &str, work: impl Future<Output = ()>) {
    let exec = format!("kubectl -n {namespace} exec deployment/{from} -c app -- busybox");
    let call = format!(
        r#"curl -s --max-time 20 -o /dev/null -w "%{{url}} %{{http_code}}%{{errormsg}}\n" "http://{{{hosts}}}/""#
    );
    let calls = format!("until rm /tmp/stop 2>/dev/null || [ $((count += 1)) -gt 3000 ]; do {call}; sleep 0.1; done");
    let calling = format!("{exec} sh -c '{calls}' | sort | uniq -c");
    let (answers, _) = tokio::join!(sh(&calling), async {
        Box::pin(work).await;
        sh(&format!("{exec} touch /tmp/stop")).await
    });
    eprintln!("the calls of {from}:\n{answers}");
    assert!(!answers.is_empty() && answers.lines().all(|line| line.ends_with(" 200")), "{answers}");
}
