//! Objects that cannot be written, because the webhook of another product hangs or is down.

use serde_json::json;
use weft_testkit::kubernetes::{Installation, sh, until_prints};

#[tokio::test]
#[ignore = "needs a cluster: make kubernetes"]
async fn an_object_that_cannot_be_written_holds_up_no_other() {
    let values = "--set connectInject.apiGateway.managedGatewayClass.serviceType=ClusterIP,syncCatalog.enabled=true";
    let weft = Installation::start("obstacles", values).await;
    let webhook = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    weft.apply(&format!(
        r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {{name: other-product}}
webhooks:
  - name: other.product.test
    clientConfig: {{url: "https://{}"}}
    rules: [{{apiGroups: ["*"], apiVersions: ["*"], resources: [deployments, services, servicedefaults], operations: ["*"]}}]
    matchConditions:
      - name: blocked
        expression: request.userInfo.username.endsWith("obstacles-controller") && request.name.startsWith("blocked")
    timeoutSeconds: 30
    admissionReviewVersions: [v1]
    sideEffects: None
---
{{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {{name: obstacles}}, spec: {{controllerName: weft.internal/gateway-controller}}}}"#,
        webhook.local_addr().unwrap()
    ))
    .await;
    let create = async |name: &str| {
        weft.apply(&format!(
            "---
{{apiVersion: weft.internal/v1alpha1, kind: ServiceDefaults, metadata: {{name: {name}-api}}, spec: {{protocol: http}}}}
---
{{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {{name: {name}}},
  spec: {{gatewayClassName: obstacles, listeners: [{{name: http, port: 80, protocol: HTTP}}]}}}}"
        ))
        .await;
        let instance = json!({"Node": "machine", "Address": "127.0.0.1", "Service": {"Service": format!("{name}-db")}});
        weft.weft("PUT", "/v1/catalog/register", &instance).await.unwrap();
    };
    let reasons = |object: &str| weft.get(object, "{.status.conditions[*].reason}");
    let until_written = async |name: &str| {
        until_prints(&reasons(&format!("gateway {name}")), "Accepted Programmed").await;
        until_prints(&reasons(&format!("servicedefaults {name}-api")), "Synced").await;
        until_prints("kubectl -n obstacles get services", &format!("{name}-db")).await;
    };
    create("blocked").await;
    create("free").await;
    until_written("free").await;
    sh("kubectl -n obstacles-apps delete servicedefaults free-api --timeout 60s").await;

    drop(webhook);
    until_prints(&reasons("gateway blocked"), "NoResources").await;
    for problem in
        ["ServiceDefaults obstacles-apps/blocked-api: PATCH", "the Service obstacles/blocked-db is not written"]
    {
        until_prints("kubectl -n obstacles get configmap obstacles-status -o 'jsonpath={.data}'", problem).await;
    }
    sh("kubectl delete validatingwebhookconfiguration other-product").await;
    until_written("blocked").await;
}
