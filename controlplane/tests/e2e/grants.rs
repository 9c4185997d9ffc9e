//! A grant allows calls against a denial, and the proxy ends it without a server.

use serde_json::json;
use weft_testkit::{BuiltInProxy, Http1, Line, Mesh, Plan, Protocol, SECOND, closing_tcp, run, until};

async fn weft(mesh: &Mesh, command: &str) -> String {
    let output = run(&Vec::from_iter(format!("{command} --http-addr {}", mesh.agent.address()).split(' '))).await;
    assert_eq!(output.code, 0, "{command}: {}{}", output.stdout, output.stderr);
    output.stdout
}

async fn requests_end(plan: Plan) {
    let mut mesh = plan.start().await;
    let denial = json!({"Action": "deny", "HTTP": {"PathPrefix": "/admin"}});
    mesh.agent.permit("web", "api", &json!([denial, {"Action": "allow", "HTTP": {"PathPrefix": "/"}}])).await;
    weft(&mesh, "grant cron api --for 1h").await;
    weft(&mesh, "grant web api --for 1h --method PUT").await;
    weft(&mesh, "intention create --for 5s --method GET --path-prefix /admin/logs --wait web api").await;
    mesh.agent.kill();
    let mut client = Http1::to(mesh.upstream);
    let mut status = async |method, path| client.send(method, path, &[]).await.unwrap().status;
    assert_eq!(
        [status("GET", "/admin/logs").await, status("POST", "/admin/logs").await, status("GET", "/admin").await],
        [200, 403, 403]
    );
    until("the grant ends", 15 * SECOND, async || status("GET", "/admin/logs").await == 403).await;
    assert_eq!([status("PUT", "/admin").await, status("GET", "/orders").await], [200, 200]);
}

async fn connections_end(own: BuiltInProxy) {
    let mut mesh = Plan::of(Protocol::Tcp).durable().with_built_in(own).start().await;
    weft(&mesh, "intention create --deny --wait web api").await;
    weft(&mesh, "intention create --for 5s --note INC-1 --wait web api").await;
    let mut open = Line::open(mesh.upstream).await.unwrap();
    open.exchange("one").await.unwrap();
    mesh.agent.kill();
    until("new connections are refused", 15 * SECOND, async || closing_tcp(mesh.upstream).await.is_ok()).await;
    // Envoy closes open connections only after the leader has deleted the grant.
    if matches!(own, BuiltInProxy::Neither) {
        mesh.agent.restart().await;
        until("the history has both revisions", 15 * SECOND, async || {
            weft(&mesh, "history").await.matches("INC-1").count() == 2
        })
        .await;
    }
    until("the open connection is closed", 40 * SECOND, async || open.exchange("two").await.is_err()).await;
}

async fn grants_end(own: BuiltInProxy) {
    let http = Plan::of(Protocol::Http).with_built_in(own);
    tokio::join!(Box::pin(requests_end(http)), Box::pin(requests_end(http.denying())), Box::pin(connections_end(own)));
}

#[tokio::test]
async fn envoy_ends_grants_without_a_server() {
    grants_end(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_ends_grants_without_a_server() {
    grants_end(BuiltInProxy::Both).await;
}
