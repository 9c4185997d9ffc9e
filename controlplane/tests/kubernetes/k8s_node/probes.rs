//! The kubelet's probes and hooks, in a pod of the service `api` for each proxy.

use weft_testkit::kubernetes::{apply, sh, until_prints};

use super::restricted::CONTAINER;

const PROXIES: [&str; 2] = ["weft", "envoy"];

/// The server redirects from `/login` to `/login/`. It is a sidecar, so that it listens before the hook `postStart`.
pub(super) async fn start() {
    let pod = |proxy| {
        format!(
            "---
apiVersion: v1
kind: Pod
metadata: {{name: {proxy}, labels: {{app: api}}, annotations: {{weft.internal/proxy: {proxy}}}}}
spec:
  serviceAccountName: api
  volumes: [{{name: www, emptyDir: {{}}}}]
  initContainers:
    - {{name: server, {CONTAINER}, restartPolicy: Always, ports: [{{name: http, containerPort: 8080}}],
       volumeMounts: [{{name: www, mountPath: /www}}], workingDir: /www,
       args: ['mkdir login; echo private | tee index.html >login/index.html; trap exit TERM; httpd -f -vv -p 8080 & wait'],
       startupProbe: {{tcpSocket: {{port: http}}, periodSeconds: 1, timeoutSeconds: 10, failureThreshold: 100}},
       readinessProbe: {{httpGet: {{path: /login, port: http}}, periodSeconds: 1, timeoutSeconds: 10, failureThreshold: 1}}}}
  containers:
    - {{name: app, {CONTAINER}, args: ['trap exit TERM; sleep 3600 & wait'],
       lifecycle: {{postStart: {{httpGet: {{path: /started, port: 8080}}}}, preStop: {{httpGet: {{path: /drain, port: 8080}}}}}}}}
"
        )
    };
    apply("shop", &PROXIES.map(pod).concat()).await;
    sh("kubectl -n shop wait --for condition=Ready pods -l app=api --timeout 180s").await;
}

/// Deletes the pods.
pub(super) async fn check() {
    let check = async |pod| {
        let get = |fields: &str| format!("kubectl -n shop get pod {pod} -o 'jsonpath={fields}'");
        let address = sh(&get("{.status.podIP}")).await;
        let port = sh(&get(r#"{.spec.initContainers[?(@.name=="server")].readinessProbe.httpGet.port}"#)).await;
        let calls =
            format!("curl -sSL -w '%{{http_code}} ' {address}:{port}/{{login,login/,}} {address}:20299/{{drain,}}");
        assert_eq!(sh(&calls).await, "200 404 404 404 404", "what others get of {pod}");
        let verify = super::weft("verify");
        until_prints(&format!("{{ {verify} || true; }} | grep '{address}:8080'"), "✓ closed").await;

        let logs = format!("kubectl -n shop logs {pod} -c server");
        let log = sh(&logs).await;
        assert!(log.contains("url:/started") && !log.contains("url:/drain"), "{log}");

        sh(&format!("kubectl -n shop exec {pod} -c server -- busybox rm login/index.html")).await;
        until_prints(&get(r#"{.status.conditions[?(@.type=="Ready")].status}"#), "False").await;
        let log =
            sh(&format!("{logs} --follow | {{ read -r _; kubectl -n shop delete pod {pod} --wait=false; cat; }}"))
                .await;
        assert!(log.contains("url:/drain"), "{log}");
    };
    futures::future::join_all(PROXIES.map(check)).await;
}
