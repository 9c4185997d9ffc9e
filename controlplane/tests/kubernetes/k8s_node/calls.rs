//! From the installation of the chart to calls between pods, from and to a machine, and through a Gateway.

use weft_testkit::kubernetes::{apply, bash, sh, try_sh, until_prints};
use weft_testkit::{Process, Scratch};

use super::{
    CLOSED, Diagnosis, VALUES, add_to_mesh, application, curl, intentions, secret, service, until_answers,
    until_available, until_fails, weft,
};

#[tokio::test]
#[ignore = "needs a cluster: make kubernetes"]
async fn pods_and_a_machine_form_one_mesh() {
    let scratch = Scratch::new();
    let _diagnosis = Diagnosis;
    sh(&format!("weft k8s install {VALUES} {CLOSED} --set syncCatalog.enabled=true,client.enabled=true")).await;
    add_to_mesh("shop").await;
    sh("kubectl annotate namespace shop 'weft.internal/services=*, billing, legacy'").await;
    let objects = [
        application(
            "web",
            "web",
            "consul.hashicorp.com/connect-service-upstreams: 'api:5000', consul.hashicorp.com/enable-metrics: 'true'",
        ),
        application("api-v1", "api", ""),
        application("api-v2", "api", "weft.internal/proxy: envoy"),
        service("api", "app: api"),
        service("api-v1", "version: api-v1"),
        service("api-v2", "version: api-v2"),
    ];
    apply("shop", &objects.concat()).await;
    until_available("shop").await;

    intentions_decide().await;
    a_pod_without_a_port_gets_no_calls().await;
    a_route_splits_calls().await;
    let _machine = a_machine_calls_and_is_called(&scratch).await;
    a_gateway_lets_calls_in(&scratch).await;
    labelled_pods_are_gateways().await;
    a_job_ends_and_leaves_nothing().await;
    until_prints(
        r#"lines=$(weft k8s check --no-probes); [[ $lines != *warn* ]] && echo all is well || echo "$lines""#,
        "all is well",
    )
    .await;

    // No probe reaches the application behind a terminating gateway.
    let lines = sh("weft k8s check --wait 30s").await;
    assert!(lines.contains("? reachable  web → legacy: an instance of legacy has no sidecar"), "{lines}");
}

async fn intentions_decide() {
    let call = curl("shop", "web", "http://api/");
    // Without an intention, the caller's sidecar closes the connection.
    until_prints(&format!("{call} 2>&1 | grep -c 'Empty reply\\|reset by peer'"), "1").await;
    apply("shop", &intentions("api", &[("web", "allow")])).await;
    for (url, answer) in [("api/", "api-v1"), ("api/", "api-v2"), ("api:9090/", "admin"), ("127.0.0.1:5000/", "api-v")]
    {
        until_prints(&curl("shop", "web", &format!("http://{url}")), answer).await;
    }
    assert_eq!(sh(&format!("{} | sort -u", curl("shop", "web", "'http://api-v2/?[1-20]'"))).await, "api-v2");
    let of_pod =
        |version: &str| format!("$(kubectl -n shop get pods -l version={version} -o 'jsonpath={{..status.podIP}}')");
    for port in [8080, 9090] {
        assert!(
            try_sh(&format!("curl -sS --max-time 5 http://{}:{port}/", of_pod("api-v1"))).await.is_err(),
            "a call without mutual TLS"
        );
    }
    until_prints(
        &format!("curl -sS http://{}:20200/stats/prometheus", of_pod("web")),
        "envoy_cluster_upstream_cx_total",
    )
    .await;
    apply("shop", &intentions("api", &[("web", "deny")])).await;
    until_fails(&call).await;
    sh(&weft("proxies --wait 0 --timeout 60s")).await;
    for version in ["api-v1", "api-v2"] {
        assert!(
            try_sh(&curl("shop", "web", &format!("http://{version}/"))).await.is_err(),
            "{version} denies the call"
        );
    }
    apply("shop", &intentions("api", &[("web", "allow"), ("billing", "allow"), ("edge", "allow")])).await;
    until_prints(&call, "api-v").await;
}

async fn a_pod_without_a_port_gets_no_calls() {
    sh(r#"kubectl -n shop run worker --image test/app:1 --overrides '{"spec": {"serviceAccountName": "api"}}' -- 'sleep 600'
          kubectl -n shop wait --for condition=Ready pod/worker --timeout 90s"#).await;
    until_prints(&weft("explain web api"), "2 of 3 instances").await;
    sh(&weft("proxies --wait 0 --timeout 60s")).await;
    let calls = curl("shop", "web", "--fail-early -H 'connection: close' 'http://127.0.0.1:5000/?[1-30]'");
    assert_eq!(sh(&calls).await.lines().count(), 30);
    sh("kubectl -n shop delete pod worker --now").await;
}

const SPLIT: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: canary}
spec:
  parentRefs: [{group: '', kind: Service, name: api, port: 80}]
  rules:
    - backendRefs: [{name: api-v1, port: 80, weight: 90}, {name: api-v2, port: 80, weight: 10}]
    - matches: [{path: {value: /old}}]
      filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}}]
      backendRefs: [{name: api-v2, port: 80}]";

async fn a_route_splits_calls() {
    apply("shop", SPLIT).await;
    until_prints("kubectl -n shop get httproute canary -o 'jsonpath={..conditions[*].status}'", "True True").await;
    until_prints(&curl("shop", "web", "http://api/old/"), "new").await;
    sh(&weft("proxies --wait 0 --timeout 60s")).await;
    let answers = sh(&curl("shop", "web", "'http://api/?[1-500]'")).await;
    let [first, second] = ["api-v1", "api-v2"].map(|version| answers.lines().filter(|line| *line == version).count());
    eprintln!("a split of 90 to 10: {first} and {second} calls");
    // The bounds are five standard deviations from 50.
    assert!(first + second == 500 && (17..=83).contains(&second), "{first} and {second}");
    assert_eq!(sh(&curl("shop", "web", "http://api:9090/")).await, "admin");
    assert_eq!(sh(&format!("{} | sort -u", curl("shop", "web", "'http://api-v2/?[1-20]'"))).await, "api-v2");
}

/// Runs a client agent, the service `billing` and its sidecar in a network namespace that has a route to the pods.
async fn a_machine_calls_and_is_called(scratch: &Scratch) -> Vec<Process> {
    let dir = scratch.path().display();
    let token = secret("weft", "weft-bootstrap-acl-token", "token");
    sh(&format!(
        r#"ip netns add machine
           ip link add machine master eth0 up type veth peer name eth0 netns machine
           ip -n machine address add 10.0.0.2/24 dev eth0; ip -n machine link set eth0 up; ip -n machine link set lo up
           ip -n machine route add default via 10.0.0.1
           mkdir {dir}/www; echo billing >{dir}/www/index.html
           cat >{dir}/agent.hcl <<HCL
encrypt = {}
retry_join = ["$(kubectl -n weft get pod weft-server-0 -o 'jsonpath={{.status.podIP}}')"]
acl {{ enabled = true default_policy = "deny" tokens {{ default = {token} }} }}
service {{
  name = "billing"
  port = 9000
  connect {{ sidecar_service {{ proxy {{ upstreams = [{{ destination_name = "api", local_bind_port = 5000 }}] }} }} }}
}}
HCL"#,
        secret("weft", "weft-gossip-encryption-key", "key")
    ))
    .await;
    let start = |name: &str, script: String| {
        Process::start(name, &mut bash(&format!("exec ip netns exec machine {script}")), scratch.path())
    };
    let mut processes = vec![
        start(
            "agent",
            format!("weft agent --node machine --bind 10.0.0.2 --data-dir {dir}/data --config-file {dir}/agent.hcl"),
        ),
        start("billing", format!("busybox httpd -f -p 127.0.0.1:9000 -h {dir}/www")),
        start("legacy", format!("busybox httpd -f -p 10.0.0.2:9001 -h {dir}/www")),
    ];
    until_prints("ip netns exec machine weft catalog services", "billing-sidecar-proxy").await;
    processes.push(start("sidecar", "weft connect proxy --sidecar-for billing --state-dir ''".to_owned()));
    // The route of the Service applies to callers on machines too.
    until_prints("ip netns exec machine curl -sS --max-time 10 http://127.0.0.1:5000/old/", "new").await;
    apply("shop", &intentions("billing", &[("web", "allow")])).await;
    until_answers(&curl("shop", "web", "http://billing.weft/"), "billing").await;
    let dns = "$(kubectl -n weft get service weft-dns -o 'jsonpath={.spec.clusterIP}')";
    until_prints(&format!("dig +short @{dns} billing.service.consul"), "10.0.0.2").await;
    until_prints(&weft("members"), "node-1").await;
    processes
}

const GATEWAY: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: weft
  infrastructure: {annotations: {consul.hashicorp.com/enable-metrics: 'true'}}
  listeners:
    - {name: http, port: 80, protocol: HTTP}
    - {name: https, port: 443, protocol: HTTPS, hostname: '*.shop.test', tls: {certificateRefs: [{name: site}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: to-https}
spec:
  parentRefs: [{name: edge, sectionName: http}]
  rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: site}
spec:
  parentRefs: [{name: edge, sectionName: https}]
  rules:
    - matches: [{path: {value: /v2}}]
      filters:
        - {type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}
        - {type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: x-share, value: 100%}]}}
      backendRefs: [{name: api-v2, port: 80}]";

async fn a_gateway_lets_calls_in(scratch: &Scratch) {
    let dir = scratch.path().display();
    sh(&format!(
        "cd {dir}; weft tls ca create; weft tls cert create --server --additional-dnsname www.shop.test
         kubectl -n shop create secret tls site --cert dc1-server-consul-0.pem --key dc1-server-consul-0-key.pem"
    ))
    .await;
    apply("shop", GATEWAY).await;
    sh("kubectl -n shop wait --for condition=Programmed gateway/edge --timeout 60s").await;
    until_available("shop").await;
    let address = sh("kubectl -n shop get gateway edge -o 'jsonpath={.status.addresses[0].value}'").await;
    let call = |url: &str| {
        format!("curl -sSi --max-time 10 --cacert {dir}/consul-agent-ca.pem --connect-to ::{address}: {url}")
    };
    until_prints(&call("http://www.shop.test/v2/new/"), "location: https://www.shop.test/v2/new/").await;
    for (path, answer) in [("/v2", "api-v2"), ("/v2/new/", "\nnew"), ("/v2", "x-share: 100%\r"), ("/v2x", " 404")] {
        until_prints(&call(&format!("https://www.shop.test{path}")), answer).await;
    }
    let pod = "kubectl -n shop get pod -l weft.internal/gateway=api -o 'jsonpath={.items[0].status.podIP}'";
    until_prints(&format!("curl -sS --max-time 10 http://$({pod}):20200/stats/prometheus"), "upstream_rq_total").await;
}

/// An ingress gateway on port 80, and a terminating gateway in front of the machine's application.
const LABELLED: &str = "
apiVersion: weft.internal/v1alpha1
kind: TerminatingGateway
metadata: {name: egress}
spec: {services: [{name: legacy}]}
---
apiVersion: v1
kind: Service
metadata: {name: legacy, annotations: {consul.hashicorp.com/connect-service: legacy}}
spec: {ports: [{port: 80}]}
---
apiVersion: weft.internal/v1alpha1
kind: IngressGateway
metadata: {name: ingress}
spec: {listeners: [{port: 80, protocol: tcp, services: [{name: legacy}]}]}
";

async fn labelled_pods_are_gateways() {
    let legacy = r#"{"Node": "legacy", "Address": "10.0.0.2", "Service": {"Service": "legacy", "Port": 9001}}"#;
    sh(&format!("ip netns exec machine curl -sSf -X PUT --data '{legacy}' http://127.0.0.1:8500/v1/catalog/register"))
        .await;
    apply("shop", &[LABELLED, &intentions("legacy", &[("web", "allow"), ("ingress", "allow")])].concat()).await;
    sh("kubectl -n shop wait --for condition=Synced weft --all").await;
    for (name, kind, proxy) in [("egress", "terminating", "weft"), ("ingress", "ingress", "envoy")] {
        sh(&format!(
            r#"kubectl -n shop create serviceaccount {name}
               kubectl -n shop run {name} --image test/{proxy}:1 --labels weft.internal/gateway={kind} \
                   --annotations weft.internal/gateway-proxy={proxy} \
                   --overrides '{{"spec": {{"serviceAccountName": "{name}"}}}}'"#
        ))
        .await;
    }
    until_answers(&curl("shop", "web", "http://legacy/"), "billing").await;
    until_answers(
        "curl -sS --max-time 10 http://$(kubectl -n shop get pod ingress -o 'jsonpath={.status.podIP}')/",
        "billing",
    )
    .await;
}

const JOB: &str = "
apiVersion: batch/v1
kind: Job
metadata: {name: report}
spec:
  backoffLimit: 0
  template:
    spec:
      serviceAccountName: web
      restartPolicy: Never
      containers: [{name: app, image: test/app:1, args: ['curl -sSf http://api/']}]";

/// The first call of a pod works, and its sidecar does not keep it running.
async fn a_job_ends_and_leaves_nothing() {
    apply("shop", JOB).await;
    sh("kubectl -n shop wait --for condition=Complete job/report --timeout 90s; kubectl -n shop delete job report")
        .await;
    let tokens = weft("acl token list");
    until_prints(&format!("tokens=$({tokens}); [[ $tokens != *shop/report* ]] && echo it is gone"), "it is gone").await;
}
