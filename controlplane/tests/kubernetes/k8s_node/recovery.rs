//! The page on backups, under load: restores and lost volumes, with both kinds of sidecar, node proxies and a gateway.
//! On a busy machine, `SERVERS=1` avoids spurious elections.

use std::time::Instant;

use jiff::Timestamp;
use serde_json::json;
use weft_testkit::kubernetes::{apply, sh, try_sh, until_prints};
use weft_testkit::{SECOND, Scratch, repository, until_ok};

use super::shop::with_code;
use super::{CNI, Diagnosis, VALUES, application, intentions, service, until_answers, until_available};

/// The pods whose calls are allowed, as flags and names for kubectl.
const CALLERS: [&str; 4] = ["-n shop built-in", "-n shop envoy", "-n nodes on-node", "-n default visitor"];
/// The proxies that must stay in step: four callers with a proxy, three called pods, and the two pods of the gateway.
const PROXIES: usize = 9;
const PODS: &str = "for namespace in shop nodes; do
    kubectl -n $namespace get pods -o 'jsonpath={..metadata.uid} {..restartCount}'; done";
const LOG: &str = "kubectl -n weft logs deploy/weft-controller --tail -1";

/// The commands of the page, which run in a directory of the test.
struct Page(Scratch);

impl Page {
    /// The block that has this text.
    fn block(&self, text: &str) -> String {
        let page = std::fs::read_to_string(repository().join("docs/book/kubernetes-backups.md")).unwrap();
        let mut blocks = page.split("```sh shown\n").skip(1).map(|rest| rest.split("```").next().unwrap());
        format!("cd {}\n{}", self.0.path().display(), blocks.find(|block| block.contains(text)).unwrap())
    }

    /// Returns when the empty servers are ready.
    async fn lose_volumes(&self) {
        sh(&self.block("delete pvc")).await;
        sh("kubectl -n weft wait --for create pod/weft-server-0 --timeout 2m
            kubectl -n weft wait --for condition=Ready pod/weft-server-0 --timeout 3m")
        .await;
    }
}

#[tokio::test]
#[ignore = "needs a cluster, and takes minutes: make nightly"]
async fn the_mesh_heals_without_the_restart_of_a_pod() {
    let _diagnosis = Diagnosis;
    let page = Page(Scratch::new());
    start().await;
    sh(&page.block("snapshotAgent.enabled")).await;
    sh(&(page.block("get secrets") + "grep -q weft-pod-token-key weft-secrets.yaml")).await;
    until_prints(&page.block("snapshot list"), ".snap").await;
    let listed = sh(&page.block("snapshot list")).await;
    let file = listed.split_whitespace().find(|word| word.starts_with("/backups/")).unwrap();
    let restore = format!("FILE={file}\n{}", page.block("$FILE"));

    // The backup has neither these pods nor this rule.
    sh(r#"kubectl -n shop patch serviceintentions api --type json -p '[{"op": "remove", "path": "/spec/sources/0"}]'"#)
        .await;
    replace_called_pods().await;
    let denied_since = now();
    let pods = sh(PODS).await;

    assert_eq!(heals("a restore", async { eprintln!("{}", sh(&restore).await) }).await, 0);
    assert_eq!(heals("a restore from this machine", sh(&page.block("snapshot save"))).await, 0);

    sh("weft kv put lost yes --context test").await;
    heals("lost volumes", page.lose_volumes()).await;
    until_prints("weft kv get lost --context test", "No key exists").await;
    assert_eq!(sh(PODS).await, pods);

    replace_called_pods().await;
    let pods = sh(PODS).await;
    heals("a restore of the previous CA", sh(&restore)).await;

    sh(&page.block("awaitRestore")).await;
    let stolen_since = withdraw_a_token().await;
    let awaited = async {
        let before = comparisons().await;
        page.lose_volumes().await;
        until_compared(before).await;
        let before = comparisons().await;
        sh(restore.split("weft k8s check").next().unwrap()).await;
        until_compared(before).await;
    };
    assert_eq!(heals("lost volumes that await a restore", awaited).await, 0);
    assert_eq!(sh(PODS).await, pods);

    for (caller, since) in [("-n shop former", denied_since), ("-n shop stolen", stolen_since)] {
        let calls = calls(caller, since).await;
        assert!(!calls.is_empty() && calls.iter().all(|call| !call.is_ok), "{caller}: {calls:?}");
    }
    sh("kubectl -n shop delete pod stolen; weft k8s check --wait 1m").await;
    commands_have_the_rights_of_their_user().await;

    // A Deployment without pods is no fault of the mesh.
    sh("kubectl -n nodes scale deployment db --replicas 0; kubectl -n nodes wait --for delete pod -l app=db
        weft k8s check --wait 20s")
    .await;
}

async fn start() {
    sh(&format!(
        "weft k8s install {VALUES} {CNI} --set nodeProxy.enabled=true,connectInject.replicas=1,server.replicas=${{SERVERS:-3}} \
           --set connectInject.allowPlainText=false,connectInject.allowByDefault=false
         kubectl create namespace shop; kubectl label namespace shop weft.internal/inject=enabled
         kubectl create namespace nodes; kubectl label namespace nodes weft.internal/inject=node
         kubectl -n shop apply -f controlplane/tests/kubernetes/k8s_node/recovery.yaml"
    ))
    .await;
    let with_sidecars = [
        application("api-v1", "api", ""),
        application("api-v2", "api", "weft.internal/proxy: envoy"),
        service("api", "app: api"),
        caller("built-in", "api"),
        caller("envoy", "api"),
        caller("former", "api"),
        caller("stolen", "api"),
    ];
    apply("shop", &with_sidecars.concat()).await;
    let on_nodes = [
        // The kubelet probes this pod directly.
        application("db", "db", "").replace("127.0.0.1:", ""),
        service("db", "app: db"),
        intentions("db", &[("on-node", "allow")]),
        caller("on-node", "{db,api.shop}"),
    ];
    apply("nodes", &on_nodes.concat()).await;

    sh("kubectl -n shop wait --for condition=Programmed gateway/edge --timeout 3m").await;
    let gateway = sh("kubectl -n shop get gateway edge -o 'jsonpath={.status.addresses[0].value}'").await;
    apply("default", &caller("visitor", &gateway)).await;
    sh("kubectl wait --for condition=Ready pods --all -A --timeout 3m").await;
    until_calls_work(&[&CALLERS[..], &["-n shop former", "-n shop stolen"]].concat()).await;
}

/// A pod that logs the status of each call. `hosts` is a pattern of curl, which also counts through the user names.
fn caller(name: &str, hosts: &str) -> String {
    let script = format!(
        "exec curl -s -m 10 --rate 2/s -w '%{{stderr}}%{{http_code}}\\n' 'http://[1-9000]@{hosts}/' >/dev/null"
    );
    let annotations = if name == "envoy" { json!({"weft.internal/proxy": "envoy"}) } else { json!({}) };
    let containers = json!([{"name": "app", "image": "test/app:1", "args": [script]}]);
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}});
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "annotations": annotations},
        "spec": {"serviceAccountName": name, "terminationGracePeriodSeconds": 1, "containers": containers},
    });
    format!("---\n{account}\n---\n{pod}\n")
}

#[derive(Debug)]
struct Call {
    second: i64,
    is_ok: bool,
}

fn now() -> i64 {
    Timestamp::now().as_second()
}

async fn calls(caller: &str, since: i64) -> Vec<Call> {
    let log = sh(&format!("kubectl logs --timestamps -c app {caller}")).await;
    let lines = log.lines().filter_map(|line| line.split_once(' '));
    let all = lines
        .map(|(time, status)| Call { second: time.parse::<Timestamp>().unwrap().as_second(), is_ok: status == "200" });
    all.filter(|call| call.second > since).collect()
}

async fn until_calls_work(callers: &[&str]) {
    let since = now();
    for caller in callers {
        until_ok(&format!("the calls of {caller} work"), 30 * SECOND, async || {
            tokio::time::sleep(SECOND).await;
            let in_a_row = calls(caller, since).await.iter().rev().take_while(|call| call.is_ok).count();
            if in_a_row >= 10 { Ok(()) } else { Err(format!("{in_a_row} in a row")) }
        })
        .await;
    }
}

/// Only the proxies that are connected learn the new addresses.
async fn replace_called_pods() {
    sh("kubectl -n shop rollout restart deployment api-v1 api-v2; kubectl -n nodes rollout restart deployment").await;
    until_available("shop").await;
    until_available("nodes").await;
    until_answers("kubectl get pods -A -o 'jsonpath={..deletionTimestamp}'", "").await;
    until_calls_work(&CALLERS).await;
}

async fn comparisons() -> usize {
    sh(LOG).await.matches("the servers are up to date").count()
}

async fn until_compared(before: usize) {
    until_ok("the controller has compared everything", 30 * SECOND, async || {
        tokio::time::sleep(SECOND / 2).await;
        if comparisons().await > before { Ok(()) } else { Err(sh(LOG).await) }
    })
    .await;
}

/// Waits until all proxies are connected and all calls work after an event. Returns the number of failed calls.
async fn heals<T>(name: &str, event: impl Future<Output = T>) -> usize {
    let since = now();
    let before = comparisons().await;
    event.await;

    let start = Instant::now();
    until_compared(before).await;
    until_ok("all proxies are in step", 30 * SECOND, async || {
        tokio::time::sleep(SECOND / 2).await;
        let listed = try_sh("weft proxies --all --context test").await.unwrap_or_else(|output| output);
        let rows: Vec<_> = listed.lines().filter(|line| line.contains("_proxy") && !line.contains("stolen")).collect();
        if rows.len() == PROXIES && rows.iter().all(|row| row.contains("in step")) { Ok(()) } else { Err(listed) }
    })
    .await;
    eprintln!("{name}: all proxies are in step after {:?}", start.elapsed());
    eprintln!("{}", sh(&format!("{LOG} | grep 'up to date' | tail -1")).await);
    until_calls_work(&CALLERS).await;

    let mut failures = 0;
    for caller in CALLERS {
        let calls = calls(caller, since).await;
        let failed: Vec<_> = calls.iter().filter(|call| !call.is_ok).map(|call| call.second - since).collect();
        eprintln!(
            "{name}: {} of {} calls of {caller} have failed, in the seconds {failed:?}",
            failed.len(),
            calls.len()
        );
        failures += failed.len();
    }
    failures
}

/// Returns the time from which the pod is locked out.
async fn withdraw_a_token() -> i64 {
    let uid = sh("kubectl -n shop get pod stolen -o 'jsonpath={.metadata.uid}'").await;
    sh(&format!("weft acl token delete --accessor-id {uid} --context test")).await;
    let lines = try_sh("weft k8s check").await.unwrap_err();
    assert!(lines.contains("fail  all proxies are connected to the servers\n          shop/stolen: "), "{lines}");
    until_prints("kubectl -n weft get configmaps -o yaml", &format!("{uid}: withdrawn")).await;
    now()
}

async fn commands_have_the_rights_of_their_user() {
    sh("kubectl -n shop create serviceaccount view
        kubectl -n shop create rolebinding view --clusterrole view --serviceaccount shop:view
        kubectl config set-credentials view --token $(kubectl -n shop create token view)
        kubectl config set-context view --cluster test --user view --namespace shop")
    .await;
    for (command, wanted) in [
        ("verify -n shop svc/api --context test", "0 failed, 0 not known"),
        ("verify -n nodes deploy/db --context test", "0 failed, 0 not known"),
        ("machine token --for vm-1 --context test", "exit 0"),
        ("intention suggest --context test", "exit 0"),
        ("members", "exit 1"),
        ("kv put a b", "add --context test"),
        ("kv put a b --context view", "cannot update resource"),
        ("acl token list --context view", "Permission denied"),
        ("explain pod/envoy svc/api --context view", "allowed by intention shop/envoy => shop/api"),
        ("lint --allow-warnings --context view", "exit 0"),
    ] {
        until_prints(&with_code(&format!("weft {command}")), wanted).await;
    }
    let seen = sh("weft proxies --all --context view").await;
    assert!(seen.contains("shop/api") && !seen.contains("nodes/db"), "{seen}");
}
