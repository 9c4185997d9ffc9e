//! Running pods get their proxies from the nodes, and keep them through upgrades, a flood and the restart of a node.

use serde_json::json;
use weft_testkit::kubernetes::{sh, until_prints};
use weft_testkit::{SECOND, until_ok};

use super::shop::{self, PLAIN_CALLS, VOTE, assert_no_failure, caller, create, with_code};
use super::{CNI, Diagnosis, NODE, SMALL, VALUES, curl, until_answers, until_available};

const PODS: &str = "kubectl -n shop get pods -o 'jsonpath={..metadata.uid} {..restartCount}'";
const POSTGRES: &str = "$(echo /usr/lib/postgresql/*/bin | sed 's/.* //')";

#[tokio::test]
#[ignore = "needs a cluster, and takes minutes: make nightly"]
async fn running_pods_join_and_keep_their_connections() {
    let _diagnosis = Diagnosis;
    shop::start().await;
    create("shop", &[caller("load", &format!("load {VOTE}"))]).await;
    // This pod never restarts, so it has no init container that waits for its proxy.
    let mut early = shop::deployment("early", "exec /programs/shop web", Some(("http", 8080)));
    shop::template(&mut early)["spec"]["nodeName"] = json!("node-2");
    create("shop", &[early]).await;
    let on_first = "--set 'server.nodeSelector=kubernetes.io/hostname: node-1,connectInject.nodeSelector=kubernetes.io/hostname: node-1'";
    sh(&format!("weft k8s install {VALUES} {SMALL} {CNI} {on_first} --set nodeProxy.enabled=true")).await;

    let pods = sh(PODS).await;
    sh("kubectl label namespace shop weft.internal/inject=node").await;
    until_none_is("joining").await;
    assert_no_failure("joining", &["load"]).await;
    shop::a_failing_route_shows().await;
    until_answers(PODS, &pods).await;
    // The pods still have connections from before.
    let refusal = sh(&with_code("weft k8s require-mtls shop")).await;
    assert!(refusal.contains("trial would not see all connections"), "{refusal}");
    for name in ["load", "web", "voting"] {
        shop::restart(name).await;
    }
    until_none_is("older-connections").await;

    what_would_leave_pods_unprotected_is_refused().await;
    start_long_connections().await;
    shop::close().await;
    no_neighbour_forges_a_probe().await;
    upgrades_cut_no_connection().await;
    a_flood_starves_no_other_pod().await;
    sh("kubectl -n shop delete deployment socket bench postgres").await;
    a_restarted_node_runs_no_pod_unprotected().await;
    pods_leave_without_a_restart().await;
}

async fn until_none_is(state: &str) {
    let states = r"kubectl -n shop get pods --no-headers -o 'custom-columns=:metadata.name,:metadata.annotations.weft\.internal/node-proxy'";
    until_ok(&format!("no pod is {state}"), 60 * SECOND, async || {
        let all = sh(states).await;
        if all.contains(state) || all.contains("<none>") { Err(all) } else { Ok(()) }
    })
    .await;
}

async fn what_would_leave_pods_unprotected_is_refused() {
    let refusal = sh(&with_code("weft k8s install --set nodeProxy.enabled=false")).await;
    assert!(refusal.contains("has a proxy of its node"), "{refusal}");
    let probe = json!({"httpGet": {"host": "10.244.2.2", "port": 8080}});
    let pod = json!({"spec": {"containers": [{"name": "a", "image": "a", "readinessProbe": probe}]}});
    let refusal = sh(&with_code(&format!("kubectl run a --image a --dry-run=server --overrides '{pod}'"))).await;
    assert!(refusal.contains("names another host"), "{refusal}");
}

async fn start_long_connections() {
    let server = format!(
        "cd {POSTGRES}; ./initdb -A trust -N /dev/shm/db; echo host all all all trust >>/dev/shm/db/pg_hba.conf
         exec ./postgres -D /dev/shm/db -h '*' -k '' -c shared_buffers=8MB"
    );
    let server = shop::deployment("postgres", &server, Some(("db", 5432)));
    create("shop", &[server, shop::service("postgres", "postgres", ("db", 5432))]).await;
    until_prints("kubectl -n shop get endpoints postgres", ":5432").await;
    // pgbench never connects again, and reports its progress every second.
    let bench = format!(
        "echo 'select 1' >/dev/shm/q; {POSTGRES}/pgbench -h postgres -n -f /dev/shm/q -c 2 -R 10 -T 1800 -P 1 postgres 2>&1 |
         while read -r line; do case $line in progress*) echo ok ;; *error*) echo \"$line\" ;; esac; done >>/calls/bench"
    );
    create("shop", &[shop::deployment("bench", &bench, None), caller("socket", "socket ws://web-svc/socket")]).await;
    assert_no_failure("the first proxies", &["bench", "socket"]).await;
}

/// The neighbour is on the bridge of the first node, and gets the replies, as after forged answers of ARP.
async fn no_neighbour_forges_a_probe() {
    let mut probed = shop::deployment("probed", "exec /programs/shop web", Some(("http", 8080)));
    shop::template(&mut probed)["spec"]["nodeName"] = json!("node-1");
    create("shop", &[probed]).await;
    let answers = sh(r#"source=169.254.119.102
        pod=$(kubectl -n shop get pods -l app=probed -o 'jsonpath={.items[0].status.podIP}')
        ip netns add forger; ip link add forger master pods up type veth peer name eth0 netns forger
        ip -n forger address add $source dev eth0; ip -n forger link set eth0 up; ip -n forger route add default dev eth0
        ip route add $source dev pods
        call() { ip netns exec forger curl -sf -m 2 -o /dev/null "http://$pod:8080/" && echo answered || echo dropped; }
        call
        rules=$(nft list table inet weft_probes; nft list table bridge weft_probes 2>/dev/null || true)
        for family in inet bridge; do nft delete table $family weft_probes 2>/dev/null || true; done
        call
        nft -f - <<<"$rules"; ip route delete $source; ip link delete forger; ip netns delete forger"#)
    .await;
    assert_eq!(answers, "dropped\nanswered");
    sh("kubectl -n shop delete deployment probed --cascade=foreground").await;
}

async fn upgrades_cut_no_connection() {
    let pods = sh(PODS).await;
    let count = sh("kubectl -n shop get pods -o name | wc -l").await;
    for node in [1, 2] {
        sh(&format!(
            "{NODE} enter {node} ctr --namespace k8s.io images tag docker.io/test/weft:1 docker.io/test/weft:2"
        ))
        .await;
    }
    for value in ["nodeProxy.millicores=700", "global.image=test/weft:2", "nodeProxy.millicores=500"] {
        sh(&format!("weft k8s install --set {value}; kubectl -n weft rollout status daemonset --timeout 3m")).await;
        let started = "kubectl -n weft logs -l app.kubernetes.io/component=cni --tail -1 | grep -c 'runs as process'";
        until_answers(started, &count).await;
    }
    assert_no_failure("three upgrades", &["load", "bench", "socket"]).await;
    assert_eq!(sh(PODS).await, pods);
}

/// The flood uses up the processor time of its own proxy, which is not that of the others.
async fn a_flood_starves_no_other_pod() {
    sh("weft k8s install --set nodeProxy.millicores=100; kubectl -n weft rollout status daemonset --timeout 3m").await;
    sh(&with_code(&curl("shop", "socket", "-Z --parallel-max 200 -o /dev/null 'http://redis:6379/?[1-20000]'"))).await;
    let uid = sh("kubectl -n shop get pods -l app=socket -o 'jsonpath={..metadata.uid}'").await;
    let throttled =
        sh(&format!("cat /sys/fs/cgroup/{{,cpu/}}weft-proxies/{uid}/cpu.stat 2>/dev/null | grep nr_throttled || true"))
            .await;
    assert!(throttled.starts_with("nr_throttled") && throttled != "nr_throttled 0", "{throttled}");
    assert_no_failure("a flood", &["load", "bench"]).await;
    sh("weft k8s install --set nodeProxy.millicores=1000").await;
}

async fn a_restarted_node_runs_no_pod_unprotected() {
    let mut probe = shop::deployment(
        "probe",
        &format!("while true; do curl -sf -m 2 {VOTE} && echo answered >>/calls/probe; sleep 0.2; done"),
        None,
    );
    shop::template(&mut probe)["spec"]["nodeName"] = json!("node-2");
    create("shop", &[probe]).await;
    assert!(sh("kubectl -n shop get pods -l app=web -o wide").await.contains("node-2"));
    assert!(sh("kubectl -n shop get pods -l app=early -o wide").await.contains("node-2"));
    // The product that owns the network writes its configuration again, without the plugin.
    let config = "/run/cluster/node-2/cni/pods.conflist";
    sh(&format!(
        r#"{NODE} stop 2; grep -q weft-cni {config}; sed -i 's/, {{"type":"weft-cni"}}//' {config}; {NODE} start 2"#
    ))
    .await;
    let waiting =
        r#"kubectl -n shop get pods --field-selector spec.nodeName=node-2 --no-headers | awk '$2 != "1/1" || $4 == 0'"#;
    until_ok("the pods of the node run again", 180 * SECOND, async || {
        assert_eq!(sh(PLAIN_CALLS).await, "", "a call without mutual TLS");
        Some(sh(waiting).await).filter(|pods| !pods.is_empty()).map_or(Ok(()), Err)
    })
    .await;
    until_available("shop").await;
    until_answers(&curl("shop", "load", "'http://web-svc/?[1-4]' | sort -u"), "shop ").await;
    assert_eq!(sh(&format!("{PLAIN_CALLS}; cat /run/cluster/calls/probe 2>/dev/null || true")).await, "");
}

async fn pods_leave_without_a_restart() {
    let pods = sh(PODS).await;
    sh("kubectl annotate --overwrite namespace shop weft.internal/mutual-tls=permissive consul.hashicorp.com/connect-inject=false").await;
    until_answers("kubectl -n shop get pods -l weft.internal/injected -o name", "").await;
    until_answers(&curl("shop", "load", &format!("-f {VOTE}")), "").await;
    assert_eq!(sh(PODS).await, pods);
    // The pods that were created in the mesh have an init container that needs an agent.
    let refusal = sh(&with_code("weft k8s uninstall")).await;
    assert!(refusal.contains("shop/web-") && !refusal.contains("shop/redis-"), "{refusal}");
    sh("kubectl -n shop delete deployment probe web voting load --cascade=foreground; weft k8s uninstall").await;
    assert_eq!(sh("ls -d /sys/fs/cgroup/{,*/}weft-proxies/*/ 2>/dev/null || true").await, "");
}
