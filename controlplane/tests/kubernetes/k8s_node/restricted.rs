//! Transparent pods under the Pod Security level `restricted`, from the installation of the CNI plugin to its removal.

use weft_testkit::kubernetes::{apply, sh, try_sh, until_prints};

use super::{CLOSED, CNI, Diagnosis, NODE, SMALL, VALUES, add_to_mesh, denied, intentions, probes, until_answers};

/// The files of the node without the plugin, which stays.
const FILES_OF_NODE: &str = "cd /run/cluster/node-1; stat -c '%n %a' cni/* cni-bin/* | grep -v '/weft-cni '; cat cni/*";
const AGENT_LOG: &str = "kubectl -n weft logs daemonset/weft-cni";

/// The fields of a container that the level `restricted` demands.
pub(super) const CONTAINER: &str = "image: test/app:1, securityContext: {runAsNonRoot: true, \
    allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}";

#[tokio::test]
#[ignore = "needs a cluster, and takes minutes: make nightly"]
async fn pods_without_privileges_are_redirected() {
    let _diagnosis = Diagnosis;
    let files = sh(FILES_OF_NODE).await;

    // The runtime cannot create an agent with this directory, and the check repeats its reason.
    let cni = "--set connectInject.cni.enabled=true,connectInject.cni.cniNetnsDir=/run/cluster/netns";
    sh(&format!("weft k8s install {VALUES} {SMALL} {CLOSED} {CNI} {cni} --wait 0s")).await;
    until_prints("weft k8s check", "not a shared or slave mount").await;
    sh("weft k8s install --set connectInject.cni.cniNetnsDir=/run/netns").await;
    until_prints("cat /run/cluster/node-1/cni/*", "weft-cni").await;
    add_to_mesh("shop").await;
    sh("kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted
        for name in api web; do kubectl -n shop create serviceaccount $name; done
        kubectl -n shop create service clusterip api --tcp 80:8080")
    .await;
    apply("shop", &intentions("api", &[("web", "allow")])).await;
    probes::start().await;
    until_prints(AGENT_LOG, "redirected the new pod shop/").await;
    let direct = "curl -sS --max-time 5 http://$(kubectl -n shop get pod weft -o 'jsonpath={.status.podIP}'):8080/";
    assert!(try_sh(direct).await.is_err(), "a call without mutual TLS");

    other_pods_start_without_the_agent().await;
    a_pod_waits_for_the_plugin(&files).await;
    denied::check().await;
    probes::check().await;

    // The product that owns the configuration writes it again.
    sh(r#"sed -i 's/, {"type":"weft-cni"}//' /run/cluster/node-1/cni/pods.conflist"#).await;
    until_prints("cat /run/cluster/node-1/cni/*", "weft-cni").await;
    check_names_a_controller_without_pods().await;
    sh("helm -n weft uninstall --no-hooks weft").await;
    until_answers(FILES_OF_NODE, &files).await;
    sh("test -x /run/cluster/node-1/cni-bin/weft-cni").await;
    run_outside_the_mesh("last").await;
}

async fn run_outside_the_mesh(name: &str) {
    sh(&format!(
        "kubectl run {name} --image test/app:1 -- 'sleep 600'; kubectl wait --for condition=Ready pod/{name} --timeout 120s"
    ))
    .await;
}

/// The agent hangs, and is then killed, so that its successor finds its files.
async fn other_pods_start_without_the_agent() {
    let id = sh("kubectl -n weft get pods -l app.kubernetes.io/component=cni -o 'jsonpath={..containerID}'").await;
    let signal = |name: &str| {
        format!("{NODE} enter 1 ctr -n k8s.io tasks kill --signal {name} {}", id.rsplit('/').next().unwrap())
    };
    sh(&signal("SIGSTOP")).await;
    run_outside_the_mesh("first").await;
    sh(&signal("SIGKILL")).await;
    until_prints(
        "kubectl -n weft get pods -l app.kubernetes.io/component=cni -o 'jsonpath={..restartCount} {..ready}'",
        "1 true",
    )
    .await;
    run_outside_the_mesh("second").await;
}

async fn a_pod_waits_for_the_plugin(files: &str) {
    let select = |value: &str| {
        format!(
            r#"kubectl -n weft patch daemonset weft-cni -p '{{"spec": {{"template": {{"spec": {{"nodeSelector": {{"other": {value}}}}}}}}}}}'"#
        )
    };
    sh(&select("\"node\"")).await;
    until_answers(FILES_OF_NODE, files).await;
    let spec = format!(
        "{{serviceAccountName: web, restartPolicy: Never, containers: [{{name: app, {CONTAINER}, args: ['curl -sS api']}}]}}"
    );
    apply("shop", &format!("{{apiVersion: v1, kind: Pod, metadata: {{name: early}}, spec: {spec}}}")).await;
    until_prints("kubectl -n shop logs early -c weft-redirect", "has not redirected this pod").await;
    until_prints("weft k8s check", "fail  its agent runs on each node").await;
    assert_eq!(sh("kubectl -n shop get pod early -o 'jsonpath={.status.phase}'").await, "Pending");
    sh(&select("null")).await;
    until_prints(AGENT_LOG, "redirected the waiting pod shop/early").await;
    until_answers("kubectl -n shop logs early -c app", "private").await;
}

async fn check_names_a_controller_without_pods() {
    sh("kubectl -n weft scale deployment weft-controller --replicas 0").await;
    until_prints("weft k8s check", "fail  the API server reaches its webhooks").await;
    let lines = try_sh("weft k8s check").await.unwrap_err();
    assert!(lines.contains("scale deployment weft-controller") && !lines.contains("firewalls"), "{lines}");
}
