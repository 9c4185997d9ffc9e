//! An installation of the binary `WEFT_RELEASED`, with its chart, is upgraded under calls.

use weft_testkit::kubernetes::{apply, sh, until_prints};

use super::{Diagnosis, VALUES, add_to_mesh, application, intentions, service, until_answers, until_available, weft};

/// The pods that call, each with its annotations.
const CALLERS: [(&str, &str); 3] = [
    ("weft", "consul.hashicorp.com/connect-service-upstreams: 'api:5000'"),
    ("envoy", "consul.hashicorp.com/connect-service-upstreams: 'api:5000', weft.internal/proxy: envoy"),
    ("outside", "consul.hashicorp.com/connect-inject: 'false'"),
];

/// The URLs that the pods of the mesh call, each with the start of its answer.
const CALLS: [(&str, &str); 6] = [
    ("api/", "api-v"),
    ("api/old/", "new"),
    ("api:9090/", "admin"),
    ("api-v2/", "api-v2"),
    ("127.0.0.1:5000/", "api-v"),
    ("127.0.0.1:5000/old/", "new"),
];

const OBJECTS: &str = "---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec: {gatewayClassName: weft, listeners: [{name: http, port: 80, protocol: HTTP}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: api}
spec:
  parentRefs: [{group: '', kind: Service, name: api, port: 80}, {name: edge}]
  rules:
    - backendRefs: [{name: api, port: 80}]
    - matches: [{path: {value: /old}}]
      filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}}]
      backendRefs: [{name: api-v2, port: 80}]
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: web}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: echo}}
---
{apiVersion: v1, kind: Service, metadata: {name: echo}, spec: {selector: {app: echo}, ports: [{port: 7000}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: echo, labels: {app: echo}}
spec:
  serviceAccountName: echo
  containers: [{name: app, image: test/app:1, args: ['nc -ll -p 7000 -e /bin/busybox cat'], ports: [{containerPort: 7000}]}]
";

#[tokio::test]
#[ignore = "needs a cluster, and takes minutes: make nightly"]
async fn no_call_fails_during_an_upgrade() {
    let _diagnosis = Diagnosis;
    sh(&format!(r#""$WEFT_RELEASED" k8s install {VALUES} --set global.image=test/released:1 --wait 10m"#)).await;
    start_calls().await;
    let mut failures = failures_after("the installation").await;

    sh("weft k8s install --set global.image=test/weft:1 --wait 10m").await;
    until_prints("weft k8s check", "ok    all pods, Services, routes and resources take effect").await;
    // The controller has moved the cluster IPs to the entries of this version.
    until_prints(&weft("config list --kind service-resolver"), "_shop_echo").await;
    sh(&weft("proxies --wait 0 --timeout 60s")).await;
    failures.extend(failures_after("the upgrade").await);

    sh("kubectl -n shop rollout restart deployment").await;
    apply("shop", &caller(("new", CALLERS[0].1))).await;
    until_available("shop").await;
    until_answers("kubectl -n shop get pods -o 'jsonpath={..deletionTimestamp}'", "").await;
    sh("kubectl -n shop wait --for condition=Ready pod/new --timeout 180s").await;
    for (url, answer) in CALLS {
        assert!(sh(&exec("new", &format!("curl -sS {url}"))).await.starts_with(answer), "{url}");
    }
    failures.extend(failures_after("the restart of the called pods").await);
    assert!(failures.is_empty(), "{failures:#?}");
}

fn caller((name, annotations): (&str, &str)) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, annotations: {{{annotations}}}}}, \
         spec: {{serviceAccountName: web, containers: [{{name: app, image: test/app:1, args: ['sleep 3600']}}]}}}}\n"
    )
}

fn exec(pod: &str, script: &str) -> String {
    format!("kubectl -n shop exec -i {pod} -c app -- busybox sh <<'SCRIPT'\n{script}\nSCRIPT")
}

/// The loops of a pod: their commands, each with the start of the line that it prints for a successful call.
fn loops(pod: &str) -> Vec<(String, &'static str)> {
    let calls = if pod == "outside" { &[("edge/", "api-v"), ("edge/old/", "new")][..] } else { &CALLS };
    let curl = |(url, answer): &(&str, &'static str)| {
        ["keep-alive", "close"].map(|mode| {
            (format!("curl -sSN --fail-with-body --max-time 60 --rate 2/s -H 'connection: {mode}' 'http://{url}?[1-7200]'"), *answer)
        })
    };
    let open = "for _ in 1 2 3; do for _ in $(seq 3600); do echo open; sleep 1; done | nc echo 7000; echo closed; done";
    calls.iter().flat_map(curl).chain((pod != "outside").then(|| (open.to_owned(), "open"))).collect()
}

async fn start_calls() {
    add_to_mesh("shop").await;
    let objects = [
        OBJECTS.to_owned(),
        application("api-v1", "api", ""),
        application("api-v2", "api", "weft.internal/proxy: envoy"),
        service("api", "app: api"),
        service("api-v2", "version: api-v2"),
        intentions("api", &[("web", "allow"), ("edge", "allow")]),
        intentions("echo", &[("web", "allow")]),
        CALLERS.map(caller).concat(),
    ];
    apply("shop", &objects.concat()).await;
    sh("kubectl -n shop wait --for condition=Programmed gateway/edge --timeout 180s
        kubectl -n shop wait --for condition=Ready pods --all --timeout 300s")
    .await;
    until_prints(&exec("outside", "curl -sS edge/old/"), "new").await;
    for (url, answer) in CALLS {
        until_prints(&exec("weft", &format!("curl -sS {url}")), answer).await;
    }
    sh(&weft("proxies --wait 0 --timeout 60s")).await;
    for (pod, _) in CALLERS {
        let start = |(number, (command, _))| format!("({command}) </dev/null >>/tmp/{number} 2>&1 &\n");
        sh(&exec(pod, &loops(pod).into_iter().enumerate().map(start).collect::<String>())).await;
    }
}

/// Waits until each loop has made more calls, and returns the failures since the last step.
async fn failures_after(step: &str) -> Vec<String> {
    let mut failures = Vec::new();
    let mut count = 0;
    for (pod, _) in CALLERS {
        let loops = loops(pod);
        let read = format!(
            "cd /tmp; all=$(seq 0 {}); for it in $all; do wc -l <$it >$it.now; done
             for it in $all; do
                 for _ in $(seq 90); do [ $(wc -l <$it) -gt $(cat $it.now) ] && break; sleep 1; done
                 cp $it $it.copy; [ $(wc -l <$it.copy) -gt $(cat $it.now) ] || echo $it hangs
                 touch $it.seen; tail -n +$(($(wc -l <$it.seen) + 1)) $it.copy | sed \"s/^/$it /\"; mv $it.copy $it.seen
             done",
            loops.len() - 1
        );
        for (number, line) in sh(&exec(pod, &read)).await.lines().filter_map(|line| line.split_once(' ')) {
            let (command, answer) = &loops[number.parse::<usize>().unwrap()];
            failures.extend((!line.starts_with(answer)).then(|| format!("{step}: {pod}: {command}: {line}")));
            count += 1;
        }
    }
    eprintln!("{step}: {} of {count} calls have failed", failures.len());
    failures.dedup();
    failures
}
