//! Config entries as resources.

use serde_json::{Value, json};
use weft_testkit::kubernetes::{Installation, sh, try_apply, until_prints};

pub(crate) fn resource(kind: &str, name: &str, spec: &str) -> String {
    format!("---\n{{apiVersion: weft.internal/v1alpha1, kind: {kind}, metadata: {{name: {name}}}, spec: {spec}}}\n")
}

async fn until_synced(weft: &Installation, object: &str, wanted: &str) {
    until_prints(
        &weft.get(
            object,
            "{.status.conditions[0].status} {.status.conditions[0].reason} {.status.conditions[0].message}",
        ),
        wanted,
    )
    .await;
}

#[tokio::test]
#[ignore = "needs a cluster: make kubernetes"]
async fn every_kind_is_validated_written_and_deleted() {
    let weft = Installation::start("kinds", "--set connectInject.enforceNameOwners=false").await;
    weft.apply(include_str!("resources.yaml")).await;
    sh("kubectl -n kinds-apps wait --for condition=Synced weft --all --timeout 60s").await;
    let read = async |path: &str| weft.weft("GET", &format!("/v1/config/{path}"), &Value::Null).await;
    let intentions = read("service-intentions/api").await.unwrap();
    assert_eq!(intentions["Sources"][0]["Permissions"][0]["HTTP"]["PathPrefix"], "/v1");
    assert_eq!(read("service-resolver/api").await.unwrap()["Subsets"]["v1"]["Filter"], "Service.Meta.version == v1");
    assert_eq!(read("proxy-defaults/global").await.unwrap()["Config"]["local_connect_timeout_ms"], 2000);
    let status =
        weft.get("canary/cart", "{.status.phase} {.status.conditions[1].status} {.status.conditions[1].message}");
    until_prints(&status, "not-started False cart is neither a subset").await;

    for (spec, error) in [
        ("{splits: [{weight: 60}]}", "the sum of all split weights must be 100"),
        ("{splits: [{weight: half}]}", "spec.splits[0].weight"),
        ("{split: []}", "unknown field \"spec.split\""),
    ] {
        let refusal = try_apply(&weft.namespace, &resource("ServiceSplitter", "other", spec)).await.unwrap_err();
        assert!(refusal.contains(error), "{refusal}");
    }

    // The finalizers keep the resources until their entries are gone.
    sh("kubectl -n kinds-apps delete weft --all --timeout 60s").await;
    for kind in ["service-defaults", "service-intentions", "service-router", "proxy-defaults", "mesh", "invariant"] {
        assert_eq!(read(kind).await.unwrap(), json!([]), "{kind}");
    }
}

#[tokio::test]
#[ignore = "needs a cluster: make kubernetes"]
async fn a_fault_of_one_resource_stops_no_other() {
    let mut weft = Installation::start("entries", "").await;
    let router = resource(
        "ServiceRouter",
        "web",
        "{routes: [{match: {http: {pathPrefix: /api}}, destination: {service: api}}]}",
    );
    let protocols = |protocol: &str| {
        ["web", "api"].map(|name| resource("ServiceDefaults", name, &format!("{{protocol: {protocol}}}"))).concat()
    };
    weft.apply(
        &(router
            + &resource(
                "ServiceIntentions",
                "to-web",
                "{destination: {name: web}, sources: [{name: api, action: deny}]}",
            )),
    )
    .await;
    until_synced(&weft, "servicerouter web", "False Refused").await;
    until_synced(&weft, "serviceintentions to-web", "True").await;
    weft.apply(&protocols("http")).await;
    until_synced(&weft, "servicerouter web", "True").await;
    // Neither service can change its protocol alone, and a resource that stays refused does not prevent it.
    weft.apply(&resource("ServiceSplitter", "api", "{splits: [{weight: 100, serviceSubset: missing}]}")).await;
    until_synced(&weft, "servicesplitter api", "False Refused").await;
    weft.apply(&protocols("http2")).await;
    until_prints(&weft.command("config read --kind service-defaults --name api"), "http2").await;

    weft.apply(&resource(
        "ServiceIntentions",
        "again",
        "{destination: {name: web}, sources: [{name: api, action: allow}]}",
    ))
    .await;
    until_synced(
        &weft,
        "serviceintentions again",
        "False Conflicted the service-intentions web comes from ServiceIntentions entries-apps/to-web",
    )
    .await;
    sh("kubectl -n entries-apps delete serviceintentions again").await;

    weft.weft("PUT", "/v1/config", &json!({"Kind": "service-defaults", "Name": "db", "Protocol": "grpc"}))
        .await
        .unwrap();
    weft.apply(&resource("ServiceDefaults", "db", "{protocol: tcp}")).await;
    until_synced(&weft, "servicedefaults db", "False ExternallyManagedConfigError").await;
    sh("kubectl -n entries-apps annotate servicedefaults db consul.hashicorp.com/migrate-entry=true").await;
    until_prints(&weft.command("config read --kind service-defaults --name db"), "tcp").await;

    // A restart writes no revision, and repairs what others have changed.
    let revisions = weft.command("history");
    until_synced(&weft, "servicedefaults db", "True").await;
    weft.stop().await;
    sh(&weft.command("config delete --kind service-defaults --name db")).await;
    let before = sh(&revisions).await.lines().count();
    weft.restart().await;
    until_prints(&weft.command("config read --kind service-defaults --name db"), "tcp").await;
    assert_eq!(sh(&revisions).await.lines().count(), before + 1);

    // An intention that denies outlives the label of its namespace.
    sh("kubectl label namespace entries-apps weft.internal/inject-").await;
    until_synced(&weft, "serviceintentions to-web", "False NamespaceNotInMesh").await;
    assert!(sh(&weft.command("intention get api web")).await.contains("deny"));
}

#[tokio::test]
#[ignore = "needs a cluster: make kubernetes"]
async fn resources_name_services_and_get_warnings() {
    let weft = Installation::start("named", "").await;
    weft.add_service("account").await;
    weft.add_service("api").await;
    let denial = |name: &str| {
        resource(
            "ServiceIntentions",
            "a",
            &format!("{{destination: {{name: {name}}}, sources: [{{name: '*', action: deny}}]}}"),
        )
    };
    let assert_warns = async |yaml: &str, wanted: &str| {
        let printed = weft.apply(yaml).await;
        assert!(printed.contains(wanted), "{printed}");
    };

    // The entry is written before the pod has an address.
    assert_warns(&denial("svc:api"), "the Service named-apps/api selects no pod with a proxy").await;
    until_synced(&weft, "serviceintentions a", "True Synced Warning: the Service").await;
    let mut pod = Installation::pod("account", "a");
    pod["metadata"]["labels"] = json!({"app": "api", "version": "v1"});
    let pod = weft.core("POST", "pods", &pod).await.unwrap();
    let entry = weft.command("config read --kind service-intentions --name account");
    until_prints(&entry, "deny").await;
    weft.set_status(pod, "10.1.0.1", true).await;
    weft.until_instances("account", &["10.1.0.1:8080 passing"]).await;

    assert_warns(&resource("ServiceDefaults", "api", "{protocol: http}"), "run as account, so write svc:api").await;
    until_synced(&weft, "servicedefaults api", "True Synced Warning: nothing runs as api").await;
    let subsets = "{name: svc:api, subsets: {a: {labels: {version: v1}}, b: {filter: Service.Meta.version == v1}}}";
    let printed = weft.apply(&resource("ServiceResolver", "api", subsets)).await;
    assert!(!printed.contains("is in the subset"), "{printed}");
    until_synced(&weft, "serviceresolver api", "True Synced Warning: no instance of account is in the subset b").await;

    weft.remove_pod("a").await;
    until_synced(&weft, "serviceintentions a", "selects no pod").await;
    assert!(sh(&entry).await.contains("deny"));
}
