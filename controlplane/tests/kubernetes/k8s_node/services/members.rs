//! The pods and ports to which Services and addresses lead.

use serde_json::json;
use weft_testkit::kubernetes::{apply, sh, until_prints};

use super::{MESHED, PROXIES, address_of, route, run_in, service, until_answered, until_both_answered};

pub(super) async fn each_port_leads_to_its_target() {
    let objects = [
        service("multi", &[(80, 8080), (81, 9090), (7070, 7070)], json!({"selector": {"app": "a"}})),
        service("second", &[(80, 7070), (8080, 9090)], json!({"selector": {"tier": "back"}})),
    ];
    apply(MESHED, &objects.concat()).await;
    until_both_answered(&[
        ("multi:80", "a:8080"),
        ("multi:81", "a:9090"),
        ("multi:7070", "a:7070"),
        ("second:80", "a:7070 b:7070 plain:7070"),
        ("second:8080", "a:9090 b:9090 plain:9090"),
    ])
    .await;
    until_both_answered(&[("multi:6060", "closed"), ("multi:1234", "closed")]).await;
    // No intention allows this call.
    until_answered((MESHED, "b"), &[("multi:80", "closed"), ("multi:7070", "closed")]).await;
    until_answered((MESHED, "plain"), &[("multi:80", "closed"), ("multi:7070", "closed")]).await;
}

pub(super) async fn pods_are_called_by_their_addresses() {
    apply(MESHED, &service("headless", &[(7070, 7070)], json!({"selector": {"app": "b"}, "clusterIP": "None"}))).await;
    until_both_answered(&[("headless:7070", "b:7070"), ("headless:8080", "b:8080"), ("headless:9090", "b:9090")]).await;
    for (from, to) in [("weft", "a"), ("envoy", "a"), ("a", "a"), ("b", "b"), ("weft", "weft"), ("envoy", "envoy")] {
        let address = address_of(to).await;
        until_answered((MESHED, from), &[8080, 9090].map(|port| (format!("{address}:{port}"), format!("{to}:{port}"))))
            .await;
    }
}

pub(super) async fn the_settings_of_a_service_apply() {
    let ports = [(80, 8080), (81, 9090)];
    let objects = [
        service("sticky", &ports, json!({"selector": {"tier": "back"}, "sessionAffinity": "ClientIP"})),
        service("near", &ports, json!({"selector": {"tier": "back"}, "internalTrafficPolicy": "Local"})),
    ];
    apply(MESHED, &objects.concat()).await;
    until_both_answered(&[("near:80", "a:8080 b:8080 plain:8080")]).await;
    let script =
        "for port in 80 81; do curl -sSf -H 'connection: close' \"http://sticky:$port/?[1-20]\" | uniq | wc -l; done
                  curl -sS http://near/cgi-bin/slow";
    let outputs = futures::future::join_all(PROXIES.map(|proxy| run_in((MESHED, proxy), script))).await;
    assert_eq!(outputs, ["1\n1\nslow"; 2]);
}

pub(super) async fn routes_lead_to_all_kinds_of_backends() {
    let slice = |name: &str, addresses: &[String]| {
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
            "ports": [{"name": "p81", "port": 9090}],
            "endpoints": Vec::from_iter(addresses.iter().map(|address| json!({"addresses": [address]}))),
        });
        format!("---\n{slice}\n{}", service(name, &[(81, 9090)], json!({})))
    };
    let objects = [
        service("front", &[80, 81, 82, 83, 84].map(|port| (port, 8080)), json!({"selector": {"app": "a"}})),
        service("plain", &[(80, 8080), (81, 7070)], json!({"selector": {"app": "plain"}})),
        service(
            "external",
            &[(80, 80)],
            json!({"type": "ExternalName", "externalName": "front.meshed.svc.cluster.local"}),
        ),
        slice("manual", &[address_of("b").await, address_of("plain").await]),
        route("plain", ("front", 81), ("plain", 81)),
        route("manual", ("front", 82), ("manual", 81)),
        route("external", ("front", 83), ("external", 80)),
    ];
    apply(MESHED, &objects.concat()).await;
    let manual = "b:9090 plain:9090";
    until_both_answered(&[
        ("front:81", "plain:7070"),
        ("front:82", manual),
        ("manual:81", manual),
        ("front:83", "closed"),
    ])
    .await;
    until_both_answered(&[("front:80", "a:8080"), ("front:84", "a:8080")]).await;
    let unresolved = r#"{..conditions[?(@.status=="False")].message}"#;
    until_prints(&format!("kubectl -n {MESHED} get httproute external -o 'jsonpath={unresolved}'"), "ExternalName")
        .await;
}

/// Two members have weft's proxy, and one has Envoy.
pub(super) async fn etcd_forms_its_cluster() {
    let program = sh("command -v etcd").await;
    let url = |member: &str, port: u16| format!("http://{member}.etcd.{MESHED}.svc.cluster.local:{port}");
    let members = ["weft-0", "weft-1", "envoy-0"];
    let cluster = members.map(|member| format!("{member}={}", url(member, 2380))).join(",");
    let peers = url("$HOSTNAME", 2380);
    let clients = url("$HOSTNAME", 2379);
    let set = |proxy: &str, replicas: u8| {
        format!(
            "---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: {proxy}}}
spec:
  serviceName: etcd
  replicas: {replicas}
  podManagementPolicy: Parallel
  selector: {{matchLabels: {{app: etcd, proxy: {proxy}}}}}
  template:
    metadata: {{labels: {{app: etcd, proxy: {proxy}}}, annotations: {{weft.internal/proxy: {proxy}}}}}
    spec:
      serviceAccountName: etcd
      terminationGracePeriodSeconds: 1
      volumes: [{{name: etcd, hostPath: {{path: {program}}}}}, {{name: data, emptyDir: {{medium: Memory}}}}]
      containers:
        - name: app
          image: test/app:1
          volumeMounts: [{{name: etcd, mountPath: /bin/etcd, readOnly: true}}, {{name: data, mountPath: /data}}]
          args:
            - >-
              exec etcd --name $HOSTNAME --data-dir /data/etcd --initial-cluster {cluster}
              --heartbeat-interval 500 --election-timeout 3000
              --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls {peers}
              --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls {clients}
          ports: [{{name: client, containerPort: 2379}}, {{name: peer, containerPort: 2380}}]
          readinessProbe: {{httpGet: {{path: /health, port: client}}, periodSeconds: 2, timeoutSeconds: 10}}
"
        )
    };
    let headless = json!({"selector": {"app": "etcd"}, "clusterIP": "None", "publishNotReadyAddresses": true});
    sh(&format!("kubectl -n {MESHED} create serviceaccount etcd")).await;
    apply(
        MESHED,
        &[service("etcd", &[(2379, 2379), (2380, 2380)], headless), set("weft", 2), set("envoy", 1)].concat(),
    )
    .await;
    sh(&format!("kubectl -n {MESHED} rollout status statefulset --timeout 150s")).await;
    // Each member calls its own name.
    let call = |member: &str, path: &str| {
        let body = r#"{"key": "a2V5", "value": "d2VmdA=="}"#;
        format!(
            "kubectl -n {MESHED} exec {member} -c app -- curl -sS -m 10 {}/v3/kv/{path} -d '{body}'",
            url(member, 2379)
        )
    };
    until_prints(&call(members[0], "put"), "revision").await;
    for member in members {
        until_prints(&call(member, "range"), "d2VmdA==").await;
    }
    sh(&format!("kubectl -n {MESHED} delete statefulsets --all")).await;
}
