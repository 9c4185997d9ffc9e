//! A node is lost, with one of the controllers and one of the called pods.

use serde_json::json;
use weft_testkit::kubernetes::{apply, sh, until_prints};
use weft_testkit::{SECOND, until_ok};

use super::shop::{self, caller, create, with_code};
use super::{Diagnosis, NODE, VALUES};

const PROXIES: [&str; 2] = ["weft", "envoy"];

#[tokio::test]
#[ignore = "needs a cluster, and takes minutes: make nightly"]
async fn only_the_calls_that_ran_on_a_lost_node_fail() {
    let _diagnosis = Diagnosis;
    sh(&format!(
        "weft k8s install {VALUES} --set 'server.replicas=1,server.nodeSelector=kubernetes.io/hostname: node-1'
         kubectl -n weft rollout restart deployment; kubectl -n weft rollout status deployment --timeout 3m
         kubectl create namespace shop; kubectl label namespace shop weft.internal/inject=enabled"
    ))
    .await;
    let places = |selection: &str| {
        format!("echo \"<$(kubectl get pods {selection} -o 'jsonpath={{..nodeName}}' | xargs -n 1 | sort | xargs)>\"")
    };
    until_prints(&places("-n weft -l app.kubernetes.io/component=controller"), "<node-1 node-2>").await;
    let mut web = shop::deployment("web", "exec /programs/shop web", Some(("http", 8080)));
    web["items"][1]["spec"]["replicas"] = json!(2);
    create("shop", &[web, shop::service("web-svc", "web", ("http", 80))]).await;
    until_prints(&places("-n shop -l app=web"), "<node-1 node-2>").await;
    let on_first_node = |name: &str, proxy: &str| {
        let mut caller = caller(name, "load http://web-svc/");
        shop::template(&mut caller)["spec"]["nodeName"] = json!("node-1");
        shop::template(&mut caller)["metadata"]["annotations"] = json!({"weft.internal/proxy": proxy});
        caller
    };
    create("shop", &PROXIES.map(|proxy| on_first_node(proxy, proxy))).await;
    shop::assert_no_failure("two nodes", &PROXIES).await;

    sh(&format!("{NODE} stop 2")).await;
    until_ok("the catalog has lost the pod", 120 * SECOND, async || {
        let listed = sh(&with_code("weft stat -n shop web")).await;
        if listed.contains("1/2") { Ok(()) } else { Err(listed) }
    })
    .await;
    apply("shop", &on_first_node("late", "weft").to_string()).await;
    shop::assert_no_failure("a new pod", &["late"]).await;
    for proxy in PROXIES {
        let calls = shop::calls(proxy).await;
        let failed: Vec<_> = calls.iter().filter(|line| *line != "ok").collect();
        eprintln!("{} of {} calls with {proxy} have failed: {failed:#?}", failed.len(), calls.len());
        // Each of the caller's two clients may have used a connection to the node.
        assert!(failed.len() <= 2);
    }
}
