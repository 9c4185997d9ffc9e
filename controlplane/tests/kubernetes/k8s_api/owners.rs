//! The owners of names, in a new installation and in an upgraded one.

use serde_json::{Value, json};
use weft_testkit::kubernetes::{Installation, apply, sh, try_apply, try_sh, until_prints};

use super::resources::resource;

#[tokio::test]
#[ignore = "needs a cluster: make kubernetes"]
async fn a_name_belongs_to_one_namespace() {
    let mut weft = Installation::start("owners", "").await;
    sh("kubectl create namespace owners-other; kubectl label namespace owners-other weft.internal/inject=enabled
        kubectl -n owners-other create serviceaccount db")
    .await;
    weft.add_service("db").await;
    weft.run_pod(&Installation::pod("db", "a"), "10.1.0.1").await;
    weft.until_instances("db", &["10.1.0.1:8080 passing"]).await;
    weft.remove_pod("a").await;
    let machine = json!({"Node": "machine", "Address": "10.2.0.1", "Service": {"Service": "billing"}});
    weft.weft("PUT", "/v1/catalog/register", &machine).await.unwrap();

    let redirect = resource("ServiceResolver", "db", "{redirect: {service: bob}}");
    let open =
        resource("ServiceIntentions", "all", "{destination: {name: '*'}, sources: [{name: bob, action: allow}]}");
    let of_other = "belongs to the namespace owners-apps";
    let of_mesh = "concerns the whole mesh";
    for (object, expected) in [
        (&redirect, of_other),
        (&resource("ServiceDefaults", "a", "{name: DB}"), of_other),
        (&resource("TerminatingGateway", "a", "{services: [{name: db}]}"), of_other),
        (&resource("ServiceResolver", "billing", "{}"), "belongs to a service outside this cluster"),
        (&open, of_mesh),
        (&resource("ProxyDefaults", "global", "{}"), of_mesh),
    ] {
        let refusal = try_apply("owners-other", object).await.unwrap_err();
        assert!(refusal.contains(expected), "{refusal}");
    }
    let run = r#"kubectl -n owners-other run a --image a --overrides '{"spec": {"serviceAccountName": "db"}}'"#;
    assert!(try_sh(run).await.unwrap_err().contains(of_other));
    only_the_api_server_learns_of_other_tenants(&weft).await;
    a_tenant_cannot_send_a_large_head(&weft).await;

    // The same installation as an earlier version has left it.
    sh("kubectl -n owners delete configmap owners-defaults; kubectl -n owners label secrets --all weft.internal/defaults-").await;
    weft.restart().await;
    assert!(apply("owners-other", &(redirect + &open)).await.contains("Warning: connectInject.enforceNameOwners"));
    sh("kubectl -n owners-other wait --for condition=Synced weft --all --timeout 60s").await;
    for warning in ["ServiceResolver owners-other/db: connectInject.enforceNameOwners", "warn  the owners of names"] {
        until_prints("weft k8s check -n owners", warning).await;
    }
    until_prints(&weft.command("operator defaults adopt"), "--set connectInject.enforceNameOwners=true").await;

    sh("weft k8s install -n owners --name owners --set connectInject.enforceNameOwners=true --wait 0s").await;
    weft.restart().await;
    let reasons = "kubectl -n owners-other get serviceintentions,serviceresolvers -o 'jsonpath={..reason}'";
    until_prints(reasons, "NotOwner NotOwner").await;
    let owners = weft.command("operator defaults --all") + " | grep enforceNameOwners";
    until_prints(&owners, "set by the values of the Helm chart").await;
    for kind in ["service-resolver", "service-intentions"] {
        let entries = weft.weft("GET", &format!("/v1/config/{kind}"), &Value::Null).await.unwrap();
        assert!(entries.as_array().unwrap().iter().all(|it| it["Name"] == "k8s_dc1_owners-apps_db"), "{entries}");
    }
    sh("kubectl annotate namespace owners-other 'weft.internal/services=*, db'").await;
    until_prints(reasons, "NotOwner Synced").await;
}

async fn only_the_api_server_learns_of_other_tenants(weft: &Installation) {
    let ask = async |path: &str, kind: &str, object: Value| {
        let review = json!({"request": {"kind": {"kind": kind}, "namespace": "owners-other", "object": object}});
        sh(&format!("curl -sk --noproxy '*' https://{}{path} -d '{review}'", weft.address)).await
    };
    let resolver = |name: &str| json!({"metadata": {"name": name, "namespace": "owners-other"}, "spec": {}});

    let unknown = ask("/validate", "ServiceResolver", resolver("unknown")).await;
    assert!(unknown.contains(r#""allowed":true"#), "{unknown}");
    for name in ["db", "billing"] {
        assert_eq!(ask("/validate", "ServiceResolver", resolver(name)).await, unknown);
        let injected = ask("/mutate", "Pod", Installation::pod(name, "a")).await;
        assert!(injected.contains(r#""allowed":true"#) && injected.contains(r#""warnings":[]"#), "{injected}");
    }
    for path in ["/", "/compare/", "/compare/00000000000000000000000000000000"] {
        assert!(ask(path, "ServiceResolver", resolver("db")).await.contains("expected POST /mutate"));
    }
}

async fn a_tenant_cannot_send_a_large_head(weft: &Installation) {
    for (kib, expected) in [(60, "200"), (65, "431")] {
        let curl = "curl -sk --http1.1 --noproxy '*' -o /dev/null -w '%{http_code}'";
        let padding = "a".repeat(kib << 10);
        let status = sh(&format!("{curl} -H 'x-padding: {padding}' https://{}/ready || true", weft.address)).await;
        assert_eq!(status, expected, "{kib} KiB");
    }
}
