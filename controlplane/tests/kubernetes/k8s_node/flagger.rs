//! Flagger releases a good version and rolls a bad one back, with the resources of its page in the manual.

use serde_json::json;
use weft_testkit::kubernetes::{apply, bash, sh, try_sh, until_prints};
use weft_testkit::{Process, SECOND, Scratch, until_ok};

use super::shop::{self, caller, create};
use super::{Diagnosis, SMALL, VALUES, curl, until_answers};

const PAGE: &str = include_str!("../../../../docs/book/kubernetes-flagger.md");

#[tokio::test]
#[ignore = "needs a cluster, and takes minutes: make nightly"]
async fn metrics_decide_about_a_release() {
    let scratch = Scratch::new();
    let _diagnosis = Diagnosis;
    let blocks: Vec<_> = PAGE.split("```yaml shown\n").skip(1).map(|rest| rest.split("```").next().unwrap()).collect();
    let [scrape, resources] = blocks[..] else { panic!("{blocks:?}") };
    let dir = scratch.path().display();
    let kubeconfig = std::env::var("KUBECONFIG").unwrap();
    // Both programs run outside the cluster, and with shorter intervals.
    let scrape = scrape.replace("role: pod", &format!("role: pod, kubeconfig_file: {kubeconfig}"));
    std::fs::write(format!("{dir}/prometheus.yaml"), format!("global: {{scrape_interval: 2s}}\n{scrape}")).unwrap();
    let resources = resources.replace("prometheus.monitoring", "127.0.0.1").replace("interval: 1m", "interval: 10s");
    sh(&format!(
        "weft k8s install {VALUES} {SMALL} --set connectInject.metrics.defaultEnabled=true
         kubectl create -f $WEFT_PROGRAMS/flagger.yaml; kubectl wait --for condition=Established crd --all
         kubectl create namespace shop; kubectl label namespace shop weft.internal/inject=enabled"
    ))
    .await;
    let _programs = [
        ("prometheus", format!("$WEFT_PROGRAMS/bin/prometheus --config.file {dir}/prometheus.yaml --storage.tsdb.path {dir}/data")),
        ("flagger", "$WEFT_PROGRAMS/flagger -kubeconfig $KUBECONFIG -metrics-server http://127.0.0.1:9090 -control-loop-interval 2s".to_owned()),
    ]
    .map(|(name, command)| Process::start(name, &mut bash(&format!("exec {command}")), scratch.path()));
    let mut web = shop::deployment("web", "exec /programs/shop web", Some(("http", 8080)));
    shop::template(&mut web)["spec"]["containers"][0]["env"] = json!([{"name": "VERSION", "value": "1"}]);
    create("shop", &[web]).await;
    apply("shop", &resources).await;
    until_phase("Initialized").await;
    create("shop", &[caller("load", "load http://web/")]).await;

    sh("kubectl -n shop set env deployment/web VERSION=2").await;
    until_phase("Succeeded").await;
    shop::assert_no_failure("a good release", &["load"]).await;
    let versions = curl("shop", "load", "'http://web/?[1-20]' | sort -u");
    until_answers(&versions, "shop 2").await;

    sh("kubectl -n shop set env deployment/web VERSION=3 FAILS=true").await;
    until_phase("Failed").await;
    until_prints("kubectl -n shop get events --field-selector involvedObject.kind=Canary", "errors 100.00 > 1").await;
    until_answers(&versions, "shop 2").await;
}

async fn until_phase(phase: &str) {
    until_ok(phase, 180 * SECOND, async || {
        let wait = format!(
            "kubectl -n shop wait --for 'jsonpath={{.status.phase}}={phase}' canaries.flagger.app/web --timeout 10s"
        );
        try_sh(&format!("{wait} || {{ kubectl -n shop describe canaries.flagger.app | tail -30; false; }}")).await
    })
    .await;
}
