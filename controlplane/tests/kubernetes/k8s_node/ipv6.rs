//! A cluster without IPv4.

use serde_json::json;
use weft_testkit::kubernetes::{apply, sh, until_prints};

use super::shop::{self, VOTE, caller, create};
use super::{CNI, Diagnosis, VALUES};

const GATEWAY: &str = "
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: edge},
 spec: {gatewayClassName: weft, listeners: [{name: http, port: 80, protocol: HTTP}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: site},
 spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: web-svc, port: 80}]}]}}";

#[tokio::test]
#[ignore = "needs a cluster, and takes minutes: make nightly"]
async fn each_kind_of_proxy_has_mutual_tls() {
    let _diagnosis = Diagnosis;
    assert!(!sh("kubectl get services,nodes -o wide").await.contains(" 10."), "expected FAMILIES=ipv6");
    sh(&format!(
        "weft k8s install {VALUES} {CNI} --set nodeProxy.enabled=true,connectInject.allowPlainText=false
         for pair in shop=enabled other=node; do
             kubectl create namespace ${{pair%=*}}; kubectl label namespace ${{pair%=*}} weft.internal/inject=${{pair#*=}}
         done"
    ))
    .await;
    shop::start().await;
    let [weft, mut envoy, node] = ["weft", "envoy", "node"].map(|name| caller(name, &format!("load {VOTE}")));
    shop::template(&mut envoy)["metadata"]["annotations"] = json!({"weft.internal/proxy": "envoy"});
    create("shop", &[weft, envoy]).await;
    create("other", &[node]).await;
    shop::assert_no_failure("IPv6", &["weft", "envoy", "node"]).await;
    assert_eq!(sh(shop::PLAIN_CALLS).await, "");
    apply("shop", GATEWAY).await;
    until_prints(
        "curl -sS -m 5 http://[$(kubectl -n shop get gateway edge -o 'jsonpath={.status.addresses[0].value}')]/",
        "shop",
    )
    .await;
    until_prints("weft edges -n shop --to deploy/web", "other/node").await;
    sh("weft k8s check").await;
}
