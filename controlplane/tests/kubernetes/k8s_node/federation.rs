//! Two installations as two datacenters, and the replacement of pods and servers under calls.

use weft_testkit::kubernetes::{apply, sh};

use super::{
    CLOSED, Diagnosis, VALUES, add_to_mesh, application, curl, intentions, secret, service, until_answers,
    until_available, weft,
};

#[tokio::test]
#[ignore = "needs a cluster, and takes minutes: make nightly"]
async fn pods_call_another_datacenter_and_outlive_an_upgrade() {
    let _diagnosis = Diagnosis;
    let common =
        format!("{VALUES} {CLOSED} --set meshGateway.enabled=true,meshGateway.program=envoy,connectInject.replicas=1");
    sh(&format!("weft k8s install {common} --set 'connectInject.k8sAllowNamespaces={{shop}}'")).await;
    sh(&format!(
        "kubectl create namespace second
         kubectl -n second create secret generic primary --from-literal \"join=$({})\" --from-literal token={}
         weft k8s install -n second --name second {common} --set 'connectInject.k8sAllowNamespaces={{far}}' --set meshGateway.program=weft \
           --set global.datacenter=dc2,server.replicas=1,connectInject.installCRDs=false,connectInject.apiGateway.managedGatewayClass.enabled=false \
           --set global.acls.bootstrapToken.secretName=primary,global.federation.joinToken.secretName=primary,global.federation.joinToken.secretKey=join",
        weft("datacenter token --for dc2"),
        secret("weft", "weft-bootstrap-acl-token", "token"),
    ))
    .await;
    for namespace in ["shop", "far"] {
        add_to_mesh(namespace).await;
    }
    let headless = "---\n{apiVersion: v1, kind: Service, metadata: {name: pods}, spec: {clusterIP: None, selector: {app: api}, ports: [{port: 8080}]}}\n";
    let gateways = "---\n{apiVersion: weft.internal/v1alpha1, kind: ProxyDefaults, metadata: {name: global}, spec: {meshGateway: {mode: local}}}\n";
    apply(
        "shop",
        &[
            &application("api", "api", ""),
            &application("web", "web", "weft.internal/proxy: envoy"),
            &service("api", "app: api"),
            headless,
        ]
        .concat(),
    )
    .await;
    apply("weft", gateways).await;
    let direct = "consul.hashicorp.com/transparent-proxy: 'false', consul.hashicorp.com/connect-service-upstreams: 'api:5000:dc1'";
    let caller = application("caller", "caller", direct).replace("127.0.0.1:8080", "8080");
    // The secondary's controller writes the intention to the primary.
    apply("far", &(caller + &intentions("api", &[("caller", "allow"), ("web", "allow")]))).await;
    for namespace in ["shop", "far", "weft", "second"] {
        until_available(namespace).await;
    }
    let far_call = curl("far", "caller", "http://127.0.0.1:5000/");
    let near_call = curl("shop", "web", "http://api/");
    for call in [&far_call, &near_call, &curl("shop", "web", "http://pods:8080/")] {
        until_answers(call, "api").await;
    }

    // No call fails while the servers, the controller and then the called pods are replaced.
    let calls = "until [ -e /tmp/stop ] || [ $((count += 1)) -gt 6000 ]; do curl -sS --max-time 10 http://api/ 2>&1; sleep 0.1; done";
    let calling = format!("kubectl -n shop exec deployment/web -c app -- busybox sh -c '{calls}' | sort | uniq -c");
    // `kubectl delete` of version 1.34 may wait for ever if a pod is replaced by one with the same name.
    let replacing = format!(
        "weft k8s install --set global.logLevel=warn --wait 0s; kubectl -n weft rollout status statefulset,deployment --timeout 300s
         helm -n weft rollback weft 1; kubectl -n weft rollout status statefulset,deployment --timeout 300s
         kubectl -n shop rollout restart deployment/api; kubectl -n shop rollout status deployment/api --timeout 180s
         servers() {{ kubectl -n weft \"$@\" -l app.kubernetes.io/component=server; }}
         uids() {{ servers get pods --no-headers -o custom-columns=:metadata.uid; }}
         former=$(uids); servers delete pods --wait=false
         while uids | grep -F \"$former\" >/dev/null; do sleep 1; done
         timeout 4m weft k8s check -n weft --wait 3m
         {}",
        "kubectl -n shop exec deployment/web -c app -- busybox touch /tmp/stop"
    );
    let (answers, _) = tokio::join!(sh(&calling), sh(&replacing));
    eprintln!("answers during the replacements: {answers}");
    assert!(answers.lines().count() == 1 && answers.ends_with(" api"), "{answers}");

    // The servers have new addresses, and their data.
    sh("kubectl -n shop rollout restart deployment/api").await;
    until_available("shop").await;
    until_answers(&near_call, "api").await;
}
