//! Pods, resources and the sync in mirrored namespaces.

use serde_json::{Value, json};
use weft_testkit::kubernetes::{Installation, sh, until_prints};

use super::resources::resource;

#[tokio::test]
#[ignore = "needs a cluster: make kubernetes"]
async fn the_objects_of_a_namespace_are_in_its_mirror() {
    let values = "--set connectInject.consulNamespaces.mirroringK8S=true,syncCatalog.enabled=true";
    let mut weft = Installation::start("mirror", values).await;
    let pod = weft.run_pod(&Installation::pod("default", "a"), "10.1.0.1").await;
    weft.run_pod(&Installation::pod("default", "b"), "10.1.0.2").await;
    let objects = [
        &resource("ServiceIntentions", "a", "{destination: {name: '*'}, sources: [{name: web, action: allow}]}"),
        "---\n{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {externalIPs: [192.0.2.1], ports: [{port: 80}]}}",
    ];
    weft.apply(&objects.concat()).await;
    let mail = json!({"Node": "machine", "Address": "10.2.0.1", "Service": {"Service": "mail", "Namespace": "office"}});
    weft.weft("PUT", "/v1/catalog/register", &mail).await.unwrap();
    weft.until_instances("default?ns=mirror-apps", &["10.1.0.1:8080 passing", "10.1.0.2:8080 passing"]).await;
    let sidecars = weft.weft("GET", "/v1/catalog/connect/default?ns=mirror-apps", &Value::Null).await.unwrap();
    assert_eq!(sidecars[0]["ServiceMeta"]["weft-isolated"], "true");
    weft.until_instances("db-mirror-apps?ns=mirror-apps", &["192.0.2.1:80 critical"]).await;
    until_prints(&weft.command("intention check mirror-apps/web mirror-apps/db"), "Allowed").await;
    until_prints(&weft.command("intention check web mirror-apps/db"), "Denied").await;
    until_prints("kubectl -n mirror get service mail--office", "mail.service.office.ns.consul").await;
    sh("kubectl get clusterrole mirror-edit mirror-view").await;

    // A new leader finds what the former one has written.
    weft.stop().await;
    weft.remove_pod("b").await;
    weft.set_status(pod, "10.1.0.1", false).await;
    weft.restart().await;
    weft.until_instances("default?ns=mirror-apps", &["10.1.0.1:8080 critical"]).await;
    sh("kubectl -n mirror-apps delete serviceintentions a --timeout 60s").await;
    assert_eq!(weft.weft("GET", "/v1/config/service-intentions?ns=*", &Value::Null).await.unwrap(), json!([]));

    // Without the annotation, a pod would be in `default`.
    weft.add_service("billing").await;
    weft.run_pod(&Installation::pod("billing", "c"), "10.1.0.3").await;
    sh("kubectl -n mirror-apps annotate pod c weft.internal/namespace-").await;
    until_prints(&weft.get("events", "{..message}"), "belongs to the namespace default of the mesh").await;
    weft.until_instances("billing", &[]).await;
}
