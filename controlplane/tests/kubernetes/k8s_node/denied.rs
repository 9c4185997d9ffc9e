//! Calls that intentions deny, from the pods of `probes.rs`.

use weft_testkit::kubernetes::{apply, sh, try_sh, until_prints};

use super::restricted::CONTAINER;
use super::weft;

pub(super) async fn check() {
    let objects = format!(
        "---
{{apiVersion: v1, kind: ServiceAccount, metadata: {{name: db}}}}
---
{{apiVersion: v1, kind: Service, metadata: {{name: db}}, spec: {{selector: {{app: db}},
  ports: [{{name: http, port: 80, targetPort: 8080, appProtocol: http}}, {{name: sql, port: 5432}}]}}}}
---
{{apiVersion: v1, kind: Pod, metadata: {{name: db, labels: {{app: db}}}}, spec: {{serviceAccountName: db,
  containers: [{{name: app, {CONTAINER}, args: ['httpd -f -p 8080'], ports: [{{containerPort: 8080}}, {{containerPort: 5432}}]}}]}}}}"
    );
    apply("shop", &objects).await;
    sh("kubectl -n shop wait --for condition=Ready pod/db --timeout 120s").await;
    let call = |pod: &str, url: &str| format!("kubectl -n shop exec {pod} -c app -- curl -sSi --max-time 30 {url}");
    let intend = async |rule: &str| {
        let spec = format!("{{destination: {{name: db}}, sources: [{{name: api, {rule}}}]}}");
        apply(
            "shop",
            &format!(
                "{{apiVersion: weft.internal/v1alpha1, kind: ServiceIntentions, metadata: {{name: db}}, spec: {spec}}}"
            ),
        )
        .await
    };
    for (count, pod) in [(1, "weft"), (2, "envoy")] {
        let error = try_sh(&call(pod, "db:5432")).await.unwrap_err();
        assert!(!error.contains("timed out"), "{error}");
        let row =
            format!("{} | grep -cE 'api +(shop/)?db +{count} .* default' | sed 's/^/rows: /'", weft("edges --refused"));
        until_prints(&row, "rows: 1").await;
    }
    intend("action: deny").await;
    for pod in ["weft", "envoy"] {
        until_prints(&format!("{} | grep '^x-weft-rule: .*api~'", call(pod, "db")), "db@").await;
    }
    until_prints(&weft("edges --refused"), "db@").await;

    intend("permissions: [{action: allow, http: {pathPrefix: /}}]").await;
    for pod in ["weft", "envoy"] {
        until_prints(&call(pod, "db"), "404 Not Found").await;
    }
    until_prints("weft k8s check", "shop/db: sources with permissions cannot call the TCP ports of the pods (5432)")
        .await;
}
