//! Each server keeps the edges that are reported to it, and answers for all servers. All of them remember an edge.

use std::time::Duration;

use serde_json::{Value, json};
use tonic::{Code, Request, Status};
use weft_proto::otlp::collector::metrics::v1::metrics_service_client::MetricsServiceClient;
use weft_proto::otlp::collector::metrics::v1::{ExportMetricsServiceRequest, ExportMetricsServiceResponse};
use weft_proto::otlp::common::v1::{AnyValue, KeyValue, any_value};
use weft_proto::otlp::metrics::v1::{
    AggregationTemporality, Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics, Sum, metric, number_data_point,
};
use weft_proto::otlp::resource::v1::Resource;
use weft_testkit::{Clock, Cluster, Server, binary, free_port, run, until_ok};

/// Requests without a token may do everything.
const ACL: &str = r#"acl { enabled = true default_policy = "deny" tokens { initial_management = "root" default = "root" agent = "root" } }"#;

/// Reports ten requests to the service `to` in the name of the sidecar of `from` on the node `n1`.
async fn report(
    agent: &Server,
    token: &str,
    from: &str,
    to: &str,
) -> Result<tonic::Response<ExportMetricsServiceResponse>, Status> {
    let attribute = |(key, text): (&str, &str)| KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(any_value::Value::StringValue(text.to_owned())) }),
        ..KeyValue::default()
    };
    let id = format!("{from}-sidecar-proxy");
    let attributes = [("service.name", "somebody"), ("service.instance.id", &id), ("weft.node", "n1")].map(attribute);
    let counter = |name: String| {
        let point = NumberDataPoint { value: Some(number_data_point::Value::AsInt(10)), ..NumberDataPoint::default() };
        let aggregation_temporality = AggregationTemporality::Delta.into();
        let sum = Sum { data_points: vec![point], aggregation_temporality, is_monotonic: true };
        Metric { name, data: Some(metric::Data::Sum(sum)), ..Metric::default() }
    };
    let metrics = [format!("cluster.{to}.default.dc1.internal.1.consul.upstream_rq_2xx"), "jobs".to_owned()];
    let resource_metrics = vec![ResourceMetrics {
        resource: Some(Resource { attributes: attributes.into(), ..Resource::default() }),
        scope_metrics: vec![ScopeMetrics { metrics: metrics.map(counter).into(), ..ScopeMetrics::default() }],
        ..ResourceMetrics::default()
    }];
    let mut request = Request::new(ExportMetricsServiceRequest { resource_metrics });
    request.metadata_mut().insert("x-consul-token", token.parse().unwrap());
    let mut client = MetricsServiceClient::connect(format!("http://{}:8502", agent.setup.address)).await.unwrap();
    client.export(request).await
}

/// Creates a token with these rules.
async fn token(server: &Server, name: &str, rules: &str) -> String {
    server.put("/v1/acl/policy", &json!({ "Name": name, "Rules": rules }).to_string()).await;
    let token = json!({ "Policies": [{ "Name": name }] }).to_string();
    server.try_send("PUT", "/v1/acl/token", &token).await.unwrap().json()["SecretID"].as_str().unwrap().to_owned()
}

fn requests(answer: &Value) -> Vec<String> {
    let row = |edge: &Value| format!("{} {} {}", edge["From"], edge["To"], edge["Requests"]).replace('"', "");
    answer["Edges"].as_array().unwrap().iter().map(row).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_add_up_their_edges_for_those_who_may_read_them() {
    let mut cluster = Cluster::configured(3, ACL);
    cluster.wait_formed().await;
    let client = cluster.agent(1).await;
    let first = &cluster.servers[0];
    for name in ["web", "api", "db"] {
        let service = json!({ "Name": name, "Port": 9, "Connect": { "SidecarService": { "Port": free_port() } } });
        first.put("/v1/agent/service/register", &service.to_string()).await;
    }
    let defaults = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "report_interval_ms": 30_000 } });
    first.put("/v1/config", &defaults.to_string()).await;
    let web = token(first, "web", r#"service "web" { policy = "write" }"#).await;
    let db = token(first, "db", r#"service "db" { policy = "read" }"#).await;
    for agent in cluster.servers.iter().chain([&client]) {
        // A read waits until the server has the tokens.
        agent.get("/v1/catalog/services?consistent").await;
        let answer = report(agent, &web, "web", "api").await.unwrap();
        assert_eq!(answer.metadata().get("x-weft-report-interval-ms").unwrap(), "30000");
        assert_eq!(answer.into_inner().partial_success.unwrap().rejected_data_points, 1);
        assert_eq!(report(agent, &web, "api", "db").await.unwrap_err().code(), Code::PermissionDenied);
    }
    report(first, "root", "api", "db").await.unwrap();

    let (all, _) = until_ok("all servers answer", Duration::from_secs(10), async || {
        let all = client.ask("/v1/weft/edges").await?;
        if all["Servers"]["Answered"] == 3 { Ok(all) } else { Err(all.to_string()) }
    })
    .await;
    assert_eq!(requests(&all), ["api db 10", "web api 40"]);
    let reporting: Vec<_> = all["Services"].as_array().unwrap().iter().map(|one| one["Reporting"].clone()).collect();
    assert_eq!(reporting, [1, 0, 1], "{all}");
    let of_db = first.get(&format!("/v1/weft/edges?token={db}")).await;
    assert_eq!(requests(&of_db), ["api db 10"]);
    assert_eq!((of_db["Services"].as_array().unwrap().len(), &of_db["Total"]["Requests"]), (1, &json!(10)));

    client.until("/v1/weft/edges/remembered", |all| all["Edges"][1]["From"] == "web").await;

    cluster.servers[0].kill();
    let (rest, _) = until_ok("the other servers answer", Duration::from_secs(20), async || {
        let rest = cluster.servers[1].ask("/v1/weft/edges").await?;
        if rest["Servers"] == json!({ "Answered": 2, "Unreported": ["n1"] }) { Ok(rest) } else { Err(rest.to_string()) }
    })
    .await;
    // The client agent has forwarded its report to any of the servers.
    assert!(["web api 20", "web api 30"].contains(&requests(&rest).concat().as_str()), "{rest}");
}

/// Runs a command on a terminal at which `answer` is typed, and returns its output.
fn on_terminal(agent: &Server, command: &str, answer: &str) -> String {
    let command = format!("{} {command} --http-addr {}", binary().display(), agent.setup.http_address());
    let script = format!("echo {answer} | script -qc '{command}' /dev/null");
    String::from_utf8(std::process::Command::new("sh").args(["-c", &script]).output().unwrap().stdout).unwrap()
}

/// Runs a command, and checks its exit code and a part of its output.
async fn expect(agent: &Server, command: &str, code: i32, text: &str) {
    let address = agent.setup.http_address();
    let shown = run(&Vec::from_iter(command.split(' ').chain(["--http-addr", &address]))).await;
    let output = shown.stdout + &shown.stderr;
    assert!(shown.code == code && output.contains(text), "{command}: {}\n{output}", shown.code);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_of_three_weeks_ago_outlasts_its_server_and_a_restore_and_stops_a_deny() {
    const REMEMBERED: &str = "/v1/weft/edges/remembered";
    const NOTICE: &str = "cron -> api: this change refuses these calls";
    const DAY: i64 = 24 * 3600;
    let Some(clock) = Clock::in_own_process() else { return };
    let mut cluster = Cluster::configured(3, ACL);
    cluster.wait_formed().await;

    let first = &cluster.servers[0];
    let job = json!({ "Name": "cron", "Port": 9, "Connect": { "SidecarService": { "Port": free_port() } } });
    first.put("/v1/agent/service/register", &job.to_string()).await;
    expect(first, "operator policy set-default allow", 0, "").await;
    expect(first, "intention create cron idle", 0, "").await;
    let cron = token(first, "cron", r#"service "cron" { policy = "write" }"#).await;
    let other = token(first, "other", r#"service "other" { policy = "read" }"#).await;
    first.until(REMEMBERED, |answer| answer["IsDefault"] == true).await;
    report(first, &cron, "cron", "api").await.unwrap();
    first.until(REMEMBERED, |answer| answer["Edges"][0]["To"] == "api").await;
    first.put("/v1/agent/service/deregister/cron", "").await;

    // The server that has got the report is lost, and the others restart.
    cluster.servers.iter_mut().for_each(Server::kill);
    clock.set_offset(21 * DAY);
    cluster.servers[1..].iter_mut().for_each(Server::restart);
    let server = &cluster.servers[1];
    server.until(REMEMBERED, |answer| answer["Edges"][0]["To"] == "api").await;

    let raw = server.until(&format!("{REMEMBERED}/raw?token={other}"), |answer| answer["edges"].is_array()).await;
    let reason = "the token may read no service that has reported calls";
    let period = json!({ "since": null, "gaps": [], "not_known": [reason] });
    assert_eq!(raw, json!({ "period": period, "edges": [], "reporting": {} }));

    let deny = "operator policy set-default deny";
    let trial = format!("{deny} --trial 1s --min-requests 0 --dry-run");
    let warning = "cron -> api  last call 21 days ago  refused\nObserved period: 21 days";
    let snapshot = cluster.path().join("edges.snap").display().to_string();
    for (command, code, text) in [
        ("intention suggest", 0, "cron => api  last call 21 days ago"),
        ("intention suggest --window 1h", 0, "no intention to suggest"),
        ("intention suggest --window 20d", 0, "no intention to suggest"),
        ("edges --unused", 2, "cron  idle"),
        (&format!("{deny} --dry-run"), 0, warning),
        (&trial, 2, warning),
        (&format!("{trial} --window 20d"), 0, "nothing was written"),
        (&format!("edges --remembered --token {other}"), 0, "No such edge"),
        (&format!("edges --forget --from cron --token {cron}"), 1, "operator:write"),
        (&format!("snapshot save {snapshot}"), 0, ""),
        ("edges --forget --from cron", 0, "forgotten"),
        (&trial, 0, "nothing was written"),
        (&format!("snapshot restore {snapshot}"), 0, ""),
        ("intention create -deny --keep-callers cron api", 1, NOTICE),
        ("intention create --keep-callers cron api", 0, "Created"),
        (&format!("{deny} --keep-callers"), 0, "set to deny"),
        ("intention delete --keep-callers cron api", 1, NOTICE),
        ("intention delete cron api", 0, NOTICE),
    ] {
        expect(server, command, code, text).await;
    }

    for (setting, flag, answer, asks, policy) in [
        (true, "", "", true, "allow"),
        (true, "", "y", true, "deny"),
        (true, "--yes", "n", false, "deny"),
        (false, "", "n", false, "deny"),
    ] {
        let defaults =
            json!({ "Kind": "cluster-defaults", "Name": "global", "Settings": { "use_remembered_edges": setting } });
        server.put("/v1/config", &defaults.to_string()).await;
        expect(server, "operator policy set-default allow", 0, "").await;

        let shown = on_terminal(server, &format!("{deny} {flag}"), answer);
        assert!(shown.contains(NOTICE) && shown.contains("anyway? [y/N]") == asks, "{shown}");
        expect(server, "operator policy get-default", 0, policy).await;
    }

    clock.set_offset(92 * DAY);
    server.until(REMEMBERED, |answer| answer["Period"]["Since"].is_null()).await;
}
