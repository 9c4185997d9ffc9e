//! Problems, rate limits and the quota, through a client agent and another datacenter.

use serde_json::{Value, json};
use tokio::net::TcpStream;
use weft_model::Problem;
use weft_testkit::{Cluster, Reply, Server, until_ok};

use super::{ACLS, ROOT, SECOND, federation};

#[tokio::test]
async fn errors_and_limits_reach_the_caller_over_every_hop() {
    let settings = format!(r#"{ACLS} telemetry {{ prometheus_retention_time = "1m" }}"#);
    let mut cluster = federation(2, &settings).await;
    let agent = client_agent(&cluster);
    let primary = &cluster.servers[0];
    let secondary = &cluster.servers[1];
    until_answer(&agent, "PUT /v1/kv/a?dc=dc2", |reply| reply.status == 200).await;

    let entry = json!({"Kind": "service-intentions", "Name": "web", "Sources": [{"Name": "api"}]});
    for (asked, query) in [(primary, ""), (secondary, ""), (&agent, ""), (&agent, "?dc=dc2")] {
        let invalid = problem(&send(asked, ROOT, &format!("PUT /v1/config{query}"), &entry).await);
        assert_eq!((invalid.status, invalid.field.as_deref()), (400, Some("Sources[0].Action")));

        let token = json!({"Policies": [{"Name": "none"}]});
        let refused = problem(&send(asked, ROOT, &format!("PUT /v1/acl/token{query}"), &token).await);
        assert_eq!((refused.status, refused.code.as_str()), (409, "missing-reference"));

        let denied = problem(&send(asked, "", &format!("PUT /v1/kv/a{query}"), &json!(1)).await);
        assert_eq!(denied.permission.unwrap().description, "'key:write' on \"a\"");
    }

    // At the quota, a client agent's registration waits, and a token can still be deleted.
    let management = json!({"Policies": [{"Name": "global-management"}]});
    let flooding = send(primary, ROOT, "PUT /v1/acl/token", &management).await.json();
    let doomed = send(primary, ROOT, "PUT /v1/acl/token", &management).await.json();
    reload(&cluster, "limits { state_max_bytes = 1 }").await;
    assert_eq!(problem(&send(&agent, ROOT, "PUT /v1/kv/b", &json!(1)).await).code, "quota-exceeded");
    assert_eq!(problem(&send(secondary, ROOT, "PUT /v1/acl/token", &management).await).status, 507);
    let deletion = format!("DELETE /v1/acl/token/{}", doomed["AccessorID"].as_str().unwrap());
    assert_eq!(send(&agent, ROOT, &deletion, &Value::Null).await.status, 200);

    send(&agent, ROOT, "PUT /v1/agent/service/register", &json!({"Name": "late"})).await;
    until_ok("the refusal in the log", 10 * SECOND, async || {
        if agent.log().contains("state quota exceeded") { Ok(()) } else { Err(agent.log()) }
    })
    .await;
    assert_eq!(send(primary, ROOT, "GET /v1/catalog/service/late", &Value::Null).await.json(), json!([]));

    reload(&cluster, "limits {}").await;
    until_answer(primary, "GET /v1/catalog/service/late", |reply| reply.text().contains("late")).await;

    // A token has one budget, whichever way its requests take.
    reload(&cluster, r#"limits { request_limits { mode = "enforcing"  token_write_rate = 0.001 } }"#).await;
    let flooding = flooding["SecretID"].as_str().unwrap();
    assert_eq!(send(primary, flooding, "PUT /v1/kv/b", &json!(1)).await.status, 200);
    for asked in [primary, secondary, &agent] {
        let reply = send(asked, flooding, "PUT /v1/kv/b?dc=dc1", &json!(1)).await;
        assert_eq!(problem(&reply).code, "rate-limited");
        assert!(reply.header("retry-after").unwrap().parse::<u32>().unwrap() > 100);
    }
    assert_eq!(send(&agent, ROOT, "PUT /v1/kv/b", &json!(1)).await.status, 200);

    // The server has counted these three refusals, and also counts those of a client agent's sync.
    send(&agent, flooding, "PUT /v1/agent/service/register", &json!({"Name": "limited"})).await;
    until_answer(primary, "GET /v1/agent/metrics?format=prometheus", |reply| {
        reply.text().lines().any(|line| line.contains(r#"limit_type="token/write""#) && !line.ends_with(" 3"))
    })
    .await;

    cluster.servers[1].kill();
    let outage = problem(&send(&agent, ROOT, "GET /v1/kv/a?dc=dc2", &Value::Null).await);
    assert_eq!((outage.status, outage.plain_status), (503, 500));
}

#[tokio::test]
async fn unread_responses_hold_up_no_other_client() {
    let cluster = federation(2, ACLS).await;
    let agent = client_agent(&cluster);
    until_answer(&agent, "PUT /v1/kv/a?dc=dc2", |reply| reply.status == 200).await;
    let value = json!("x".repeat(500_000));
    assert_eq!(send(&agent, ROOT, "PUT /v1/kv/large?dc=dc2", &value).await.status, 200);

    // Together, these exceed what either link keeps for its clients.
    let large = "/v1/kv/large?raw&dc=dc2";
    for asked in [&agent, &cluster.servers[0]] {
        let mut unread = leave_unread(asked, large, 150).await;
        unread.extend(leave_unread(asked, large, 150).await);
        assert!(unread.iter().all(|response| response.status() == 200));
        assert_eq!(send(&agent, ROOT, &format!("GET {large}"), &Value::Null).await.json(), value);
    }
    assert_eq!(agent.log().matches("connected to a server").count(), 1, "{}", agent.log());

    // The other datacenter has no limits, so only the server that relays can refuse.
    reload(&cluster, r#"limits { request_limits { mode = "enforcing"  token_read_rate = 1000000 } }"#).await;
    let unread = leave_unread(&cluster.servers[0], large, 80).await;
    assert_eq!(unread.iter().position(|response| response.status() == 429), Some(68));
    assert_eq!(send(&agent, ROOT, "GET /v1/snapshot", &Value::Null).await.status, 429);
    assert_eq!(send(&agent, ROOT, "GET /v1/kv/a?dc=dc2", &Value::Null).await.status, 200);

    let read = json!({"KV": {"Verb": "get", "Key": "large"}});
    let write = json!({"KV": {"Verb": "delete", "Key": "a"}});
    assert_eq!(send(&agent, ROOT, "PUT /v1/txn?dc=dc2", &json!([read])).await.status, 429);
    assert_eq!(send(&agent, ROOT, "PUT /v1/txn?dc=dc2", &json!([read, write])).await.status, 200);

    drop(unread);
    until_answer(&agent, "GET /v1/snapshot", |reply| reply.status == 200).await;
}

/// Sends requests over HTTP/2 with a tiny window, so that no buffer of the kernel takes the responses.
async fn leave_unread(agent: &Server, path: &str, count: usize) -> Vec<http::Response<impl Sized + use<>>> {
    let stream = TcpStream::connect(agent.setup.http_address()).await.unwrap();
    let mut builder = weft_http::http2_client();
    builder.initial_stream_window_size(1);
    let (mut sender, _) = weft_http::connect_http2(builder, Box::new(stream), "agent").await.unwrap();

    let mut responses = Vec::new();
    for _ in 0..count {
        let request = http::Request::get(format!("http://agent{path}")).header("x-consul-token", ROOT);
        responses.push(sender.send_request(request.body(weft_http::Body::empty()).unwrap()).await.unwrap());
    }
    responses
}

fn client_agent(cluster: &Cluster) -> Server {
    configure(cluster, &format!(r#"acl {{ enabled = true  tokens {{ agent = "{ROOT}" }} }}"#));
    let mut setup = cluster.setup(101);
    setup.is_server = false;
    setup.retry_join = vec![cluster.address(1)];
    Server::start(setup, cluster.path())
}

fn configure(cluster: &Cluster, hcl: &str) {
    std::fs::write(cluster.path().join("more.hcl"), hcl).unwrap();
}

/// Gives the primary's server this configuration.
async fn reload(cluster: &Cluster, hcl: &str) {
    configure(cluster, hcl);
    assert_eq!(send(&cluster.servers[0], ROOT, "PUT /v1/agent/reload", &Value::Null).await.status, 200);
}

async fn until_answer(agent: &Server, request: &str, fits: fn(&Reply) -> bool) {
    until_ok(request, 30 * SECOND, async || {
        let reply = try_send(agent, ROOT, request, &Value::Null).await?;
        if fits(&reply) { Ok(()) } else { Err(reply.text()) }
    })
    .await;
}

async fn send(agent: &Server, token: &str, request: &str, body: &Value) -> Reply {
    try_send(agent, token, request, body).await.unwrap()
}

async fn try_send(agent: &Server, token: &str, request: &str, body: &Value) -> Result<Reply, String> {
    let (method, path) = request.split_once(' ').unwrap();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    agent.api().send_with(method, path, &[("accept", Problem::ACCEPT), ("x-consul-token", token)], body.into()).await
}

fn problem(reply: &Reply) -> Problem {
    assert_eq!(reply.header("content-type"), Some(Problem::CONTENT_TYPE), "{}", reply.text());
    serde_json::from_str(&reply.text()).unwrap()
}
