//! Catalog sync in both directions.

use serde_json::{Value, json};
use weft_testkit::kubernetes::{Fault, Installation, sh, until_prints};

fn slice(addresses: &str) -> String {
    format!(
        "{{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{{port: 8080}}], endpoints: {addresses},
          metadata: {{name: db-1, labels: {{kubernetes.io/service-name: db}}}}}}"
    )
}

#[tokio::test]
#[ignore = "needs a cluster: make kubernetes"]
async fn services_are_copied_both_ways_without_loops_or_leftovers() {
    let mut weft = Installation::start("sync", "--set syncCatalog.enabled=true").await;
    let copies = "kubectl -n sync get services -l weft.internal/synced -o 'jsonpath=<{range .items[*]}{.metadata.name}={.spec.externalName} {end}>'";
    let register = async |weft: &Installation, service: Value| {
        weft.weft(
            "PUT",
            "/v1/catalog/register",
            &json!({"Node": "machine", "Address": "10.2.0.1", "Service": service}),
        )
        .await
        .unwrap();
    };
    for name in ["db", "api"] {
        weft.add_service(name).await;
    }
    weft.run_pod(&Installation::pod("api", "a"), "10.1.0.9").await;
    weft.apply(&slice("[{addresses: [10.1.0.1]}, {addresses: [10.1.0.2], conditions: {ready: false}}]")).await;
    for name in ["mail", "billing", "Old_Name", "sync-controller"] {
        register(&weft, json!({"Service": name, "Port": 25})).await;
    }
    weft.until_instances("db-sync-apps", &["10.1.0.1:8080 passing", "10.1.0.2:8080 critical"]).await;
    until_prints(copies, "<billing=billing.service.consul mail=mail.service.consul >").await;
    until_prints("weft k8s check -n sync", "the service \"Old_Name\" is not copied").await;

    // A service with a sidecar gets a cluster IP, which leads into the mesh.
    register(&weft, json!({"Service": "billing-proxy", "Kind": "connect-proxy", "Port": 21000, "Proxy": {"DestinationServiceName": "billing"}})).await;
    until_prints(copies, "<billing= mail=mail.service.consul >").await;

    // Changes during a cut, and while no controller runs.
    weft.fault.send_replace(Fault::Away);
    weft.apply(&slice("[{addresses: [10.1.0.2]}]")).await;
    register(&weft, json!({"Service": "news", "Port": 119})).await;
    weft.fault.send_replace(Fault::None);
    weft.until_instances("db-sync-apps", &["10.1.0.2:8080 passing"]).await;
    until_prints(copies, "news=").await;
    weft.stop().await;
    sh("kubectl -n sync-apps annotate service db consul.hashicorp.com/service-name=sql").await;
    weft.weft("PUT", "/v1/catalog/deregister", &json!({"Node": "machine", "ServiceID": "mail"})).await.unwrap();
    weft.restart().await;
    weft.until_instances("sql", &["10.1.0.2:8080 passing"]).await;
    until_prints(copies, "<billing= news=news.service.consul >").await;
    let services = format!("{} | xargs", weft.command("catalog services"));
    let others = "Old_Name api api-sidecar-proxy billing billing-proxy consul news";
    until_prints(&services, &format!("{others} sql sync-controller")).await;

    sh("weft k8s install -n sync --name sync --set syncCatalog.enabled=false --wait 0s").await;
    weft.restart().await;
    until_prints(copies, "<>").await;
    until_prints(&services, &format!("{others} sync-controller")).await;
}
