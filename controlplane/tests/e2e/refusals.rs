//! Refused calls are counted exactly and name their rule, and a tap shows requests; with Envoy and with the built-in proxy.

use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use serde_json::{Value, json};
use tonic::Code;
use weft_proto::envoy::access_log_service::StreamAccessLogsMessage;
use weft_proto::envoy::access_log_service::access_log_service_client::AccessLogServiceClient;
use weft_proto::envoy::access_log_service::stream_access_logs_message::Identifier;
use weft_proto::envoy::core::Node;
use weft_proto::message;
use weft_testkit::{
    Agent, Backend, BuiltInProxy, Handshake, Http1, Identity, Mesh, OtherAuthority, Plan, Process, Protocol, SECOND,
    Scratch, Sidecar, Xds, binary, callee, free_port, run, until, until_ok,
};

/// Waits until the agent has exactly these callers, rules and counts, and returns its answer.
pub(crate) async fn until_counted(agent: &Agent, query: &str, expected: &Value) -> Value {
    let counted = until_ok("the refusals are counted", 10 * SECOND, async || {
        let answer = agent.get(&format!("/v1/weft/refusals?{query}")).await;
        let mut pairs = answer["Pairs"].as_array().unwrap().clone();
        pairs.sort_by_key(|pair| (pair["Rule"].to_string(), pair["From"].to_string()));
        let pairs: Value = pairs.iter().map(|pair| json!([pair["From"], pair["Rule"], pair["Count"]])).collect();
        if pairs == *expected { Ok(answer) } else { Err(answer.to_string()) }
    });
    counted.await.0
}

/// Waits until all proxies have the intentions of `api`, without a call, and returns their revision.
async fn until_in_force(agent: &Agent) -> u64 {
    let revision = agent.get("/v1/config/service-intentions/api").await["ModifyIndex"].as_u64().unwrap();
    until("the intentions are in force", 10 * SECOND, async || {
        let proxies = agent.get(&format!("/v1/weft/proxies?all&index={revision}")).await;
        proxies["InForce"] == proxies["Total"]
    })
    .await;
    revision
}

async fn deny_admin(agent: &Agent) -> u64 {
    let permission = |action, path| json!({ "Action": action, "HTTP": { "PathPrefix": path } });
    agent.permit("web", "api", &json!([permission("allow", "/orders"), permission("deny", "/admin")])).await;
    until_in_force(agent).await
}

async fn refused_requests(plan: Plan, own: BuiltInProxy) -> (Mesh, u64) {
    let mesh = plan.denying().with_built_in(own).start().await;
    let forging = Backend::answering(|head, _| {
        let text = Bytes::from(format!("{:?}", head.headers.get("x-weft-rule")));
        Response::builder().status(403).header("x-weft-rule", "forged").body(Full::new(text)).unwrap()
    })
    .await;
    mesh.agent.register(&callee("api", "api-1", forging.port, mesh.api.public)).await;
    let revision = deny_admin(&mesh.agent).await;

    let mut client = Http1::to(mesh.upstream);
    let of_application = client.send("GET", "/orders", &[("x-weft-rule", "forged")]).await.unwrap();
    assert_eq!((of_application.status, of_application.header("x-weft-rule")), (403, None));
    assert_eq!(of_application.text(), "None");
    let named = format!("web~api#1@{revision}");
    for (count, path, rule) in [(3, "/other", "default"), (300, "/admin/users?password=secret", &named)] {
        for _ in 0..count {
            let reply = client.send("POST", path, &[]).await.unwrap();
            assert_eq!((reply.status, reply.header("x-weft-rule")), (403, Some(rule)));
        }
    }

    let answer = until_counted(&mesh.agent, "to=api", &json!([["web", "default", 3], ["web", "web~api#1", 300]])).await;
    let last = &answer["Recent"][0];
    let fields = json!(["From", "To", "Proxy", "Protocol", "Method", "Path", "Revision"].map(|key| &last[key]));
    assert_eq!(fields, json!(["web", "api", "api-1-sidecar-proxy", "http", "POST", "/admin/users", revision]));
    assert!(last["Address"].as_str().unwrap().starts_with("127.0.0.1:"), "{last}");
    until_counted(&mesh.agent, "from=api", &json!([])).await;
    (mesh, revision)
}

#[tokio::test]
async fn envoy_names_the_rule_of_each_refused_request_and_reports_no_other() {
    refused_requests(Plan::of(Protocol::Http), BuiltInProxy::Neither).await;

    // With this variant Envoy has no advisor, whose reports of slow requests would count as written logs too.
    let without_advisor = Plan::of(Protocol::Http).over(Xds::StateOfTheWorld);
    let (mesh, revision) = refused_requests(without_advisor, BuiltInProxy::Neither).await;
    assert_eq!(mesh.api.envoy.stat("http.public_listener.rbac.rule_.shadow_denied").await, 300);
    assert_eq!(mesh.api.envoy.stat("access_logs.grpc_access_log.logs_written").await, 303);
    assert_eq!(mesh.web.stat("access_logs.grpc_access_log.logs_written").await, 0);

    let log = mesh.agent.log();
    assert_eq!(log.matches("call refused").count(), 2, "{log}");
    let listed = run(&["edges", "--refused", "--http-addr", &mesh.agent.address()]).await;
    let row: Vec<_> = listed.stdout.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!((listed.code, &row[..3], row[4]), (2, &["web", "api", "300"][..], &*format!("web~api#1@{revision}")));
}

#[tokio::test]
async fn the_built_in_proxy_names_the_rule_of_each_refused_request() {
    refused_requests(Plan::of(Protocol::Http), BuiltInProxy::Both).await;
}

#[tokio::test]
async fn a_caller_that_is_refused_in_the_handshake_is_named_only_if_its_certificate_is_genuine() {
    let refused = async |own| {
        let mesh = Plan::of(Protocol::Tcp).denying().with_built_in(own).start().await;
        mesh.agent.intend("shop", "api", "deny").await;
        let revision = until_in_force(&mesh.agent).await;
        let shop = Identity::of_service(&mesh.agent, "shop").await;
        let blog = Identity::of_service(&mesh.agent, "blog").await;
        let domain = mesh.agent.trust_domain().await;
        let forged = OtherAuthority::identity(&format!("spiffe://{domain}/ns/default/dc/dc1/svc/shop"));
        for identity in [Some(&forged), None, Some(&blog), Some(&shop), Some(&shop)] {
            let call = async { Handshake::dial_13(mesh.api.public, identity).await?.exchange(b"hello\n").await };
            assert!(!call.await.is_ok_and(|answer| answer.contains("hello")));
        }
        mesh.call().await.unwrap();
        let expected = json!([[null, "certificate", 2], ["blog", "default", 1], ["shop", "shop~api", 2]]);
        let last = until_counted(&mesh.agent, "", &expected).await["Recent"][0].clone();
        assert_eq!(
            json!([last["From"], last["Protocol"], last["Path"], last["Revision"]]),
            json!(["shop", "tcp", null, revision])
        );
    };
    refused(BuiltInProxy::Neither).await;
    refused(BuiltInProxy::Both).await;
}

/// Starts `weft tap`, and waits until its only proxy is tapped.
pub(crate) async fn tap(scratch: &Scratch, agent: &Agent, arguments: &[&str]) -> Process {
    let mut command = std::process::Command::new(binary());
    command.arg("tap").args(arguments).args(["--http-addr", &agent.address()]);
    let tap = Process::start(&format!("tap-{}", arguments[0]), &mut command, scratch.path());
    until_ok("the proxy is tapped", 10 * SECOND, async || match tap.log() {
        log if log.contains("tapping 1 of 1 proxies") => Ok(()),
        log => Err(log),
    })
    .await;
    tap
}

/// Waits until a tap has printed these requests, without their times and durations.
pub(crate) async fn until_tapped(tap: &Process, expected: &[&str]) {
    until_ok("the requests are tapped", 10 * SECOND, async || {
        let log = tap.log();
        let requests = log.lines().filter(|line| line.contains('→')).map(|line| line.split("  ").collect::<Vec<_>>());
        let requests: Vec<_> = requests.map(|parts| [parts[1], parts[2], parts[3], parts[5]].join(", ")).collect();
        if requests == expected { Ok(()) } else { Err(log) }
    })
    .await;
}

async fn tapped_requests(own: BuiltInProxy) -> Mesh {
    let mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
    let revision = deny_admin(&mesh.agent).await;
    let mut client = Http1::to(mesh.upstream);
    client.get("/orders/before").await.unwrap();
    let of_api = tap(&mesh.scratch, &mesh.agent, &["api"]).await;
    let of_web = tap(&mesh.scratch, &mesh.agent, &["web", "--status", "4xx", "--to", "api"]).await;
    for path in ["/orders/7?card=4111", "/admin"] {
        client.get(path).await.unwrap();
    }
    let refused = format!("web → api, GET /admin, 403, refused by web~api#1@{revision}");
    until_tapped(&of_api, &["web → api, GET /orders/7, 200, via_upstream", &refused]).await;
    until_tapped(&of_web, &[&refused]).await;
    mesh
}

#[tokio::test]
async fn a_tap_of_envoy_changes_no_listener_and_ends_with_its_client() {
    let mesh = tapped_requests(BuiltInProxy::Neither).await;
    let envoy = &mesh.api.envoy;
    let written = "access_logs.grpc_access_log.logs_written";
    until("an allowed request makes no entry", 10 * SECOND, async || {
        let before = envoy.stat(written).await;
        mesh.call().await.unwrap();
        mesh.call().await.unwrap();
        envoy.stat(written).await == before
    })
    .await;
    for envoy in [envoy, &mesh.web] {
        assert_eq!(envoy.stat("listener_manager.listener_modified").await, 0);
    }
}

#[tokio::test]
async fn the_built_in_proxy_can_be_tapped() {
    tapped_requests(BuiltInProxy::Both).await;
}

#[tokio::test]
async fn reports_and_taps_need_the_permissions_of_their_service() {
    const ROOT: &str = "e95b599e-166e-7d80-08ad-aee76e7ddf19";
    let scratch = Scratch::new();
    let tokens = format!("tokens {{ initial_management = \"{ROOT}\" default = \"{ROOT}\" }}");
    let acl = format!("acl {{ enabled = true default_policy = \"deny\" {tokens} }}");
    let agent =
        Agent::dev_with(&scratch, &["--hcl", &acl, "--hcl", "telemetry { prometheus_retention_time = \"1m\" }"]).await;
    until("the token exists", 5 * SECOND, async || agent.send("GET", "/v1/acl/tokens", "").await.status == 200).await;
    let token = async |token: Value| {
        let token = agent.send("PUT", "/v1/acl/token", token.to_string()).await.json();
        ["SecretID", "AccessorID"].map(|key| token[key].as_str().unwrap().to_owned())
    };
    // A service identity may write its own service, and read all others.
    let [of_api, accessor] = token(json!({ "ServiceIdentities": [{ "ServiceName": "api" }] })).await;
    let [of_shop, _] = token(json!({ "ServiceIdentities": [{ "ServiceName": "shop" }] })).await;
    let [of_nothing, _] = token(json!({})).await;
    let public = free_port();
    let web = Identity::of_service(&agent, "web").await;
    agent.write_config(&json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http" })).await;
    agent.register(&callee("api", "api", 9, public)).await;
    agent.put("/v1/weft/operator/default-policy", &json!({ "DefaultPolicy": "deny" })).await;
    let grpc = agent.get("/v1/agent/self").await["xDS"]["Port"].clone();
    agent.put("/v1/agent/token/default", &json!({ "Token": of_nothing })).await;
    let sidecar = Sidecar::launch_with(&scratch, &agent, "api", &[format!("--token={of_api}")]);
    sidecar.wait_live().await;
    let mut caller = Handshake::dial_13(public, Some(&web)).await.unwrap();
    assert!(caller.request(b"GET /private HTTP/1.1\r\nhost: api\r\n\r\n").await.unwrap().contains("403"));

    let counted = json!([["web", "default", 1]]);
    assert_eq!(until_counted(&agent, &format!("token={of_api}"), &counted).await["Recent"][0]["Path"], "/private");
    assert_eq!(until_counted(&agent, &format!("token={of_shop}"), &counted).await["Recent"][0]["Path"], Value::Null);
    assert_eq!(until_counted(&agent, "", &json!([])).await["Recent"], json!([]));
    let metrics = agent.send("GET", &format!("/v1/agent/metrics?format=prometheus&token={ROOT}"), "").await.text();
    let series = metrics.lines().find(|line| line.starts_with("consul_mesh_refusals{")).unwrap_or(&metrics);
    assert!(
        series.contains(r#"source="web""#) && series.contains(r#"rule="default""#) && series.ends_with(" 1"),
        "{series}"
    );

    // The token of another service cannot report in the name of this proxy.
    let node = message!(Node { id: "api-sidecar-proxy".to_owned() });
    let identifier = Some(message!(Identifier { node: Some(node), log_name: "refusals".to_owned() }));
    let mut report = tonic::Request::new(futures::stream::iter([message!(StreamAccessLogsMessage {
        identifier,
        log_entries: None,
    })]));
    report.metadata_mut().insert("x-consul-token", of_shop.parse().unwrap());
    let channel =
        tonic::transport::Endpoint::from_shared(format!("http://127.0.0.1:{grpc}")).unwrap().connect().await.unwrap();
    let answer = AccessLogServiceClient::new(channel).stream_access_logs(report).await;
    assert_eq!(answer.unwrap_err().code(), Code::PermissionDenied);

    assert_eq!(agent.send("GET", &format!("/v1/weft/tap?service=api&token={of_shop}"), "").await.status, 403);
    for (bad, text) in [("status=7xx", "status \"7xx\""), ("max-rps=0", "from 1 to 1000"), ("path=a", "path \"a\"")] {
        let reply = agent.send("GET", &format!("/v1/weft/tap?service=api&{bad}&token={of_api}"), "").await;
        assert!(reply.status == 400 && reply.text().contains(text), "{}", reply.text());
    }
    let mut tap = tap(&scratch, &agent, &["api", "--token", &of_api]).await;
    agent.delete(&format!("/v1/acl/token/{accessor}?token={ROOT}")).await;
    until("the tap ends with its token", 10 * SECOND, async || tap.ended().is_some()).await;
}
