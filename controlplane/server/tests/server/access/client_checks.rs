//! What the health checks of a client agent may learn from the servers with their tokens.

use futures::FutureExt as _;
use tokio::net::TcpListener;
use tokio::time::timeout;
use weft_mesh::exposed_checks::PORTS;
use weft_model::discovery_chain::digest;
use weft_testkit::{SECOND, Subnet, until, until_ok};

use super::permissions::token_with_rules;
use super::*;

async fn client_agent(server: &Agent) -> (Agent, Client, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("acl.hcl");
    let text = format!(r#"acl {{ enabled = true default_policy = "deny" tokens {{ agent = "{ROOT}" }} }}"#);
    std::fs::write(&file, text).unwrap();

    let agent = support::client_agent(server, "c1", &dir.path().join("data"), vec![file]).await;
    Client::of(server).until_node("c1", ROOT).await;
    let client = Client::of(&agent);
    (agent, client, dir)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alias_check_is_critical_unless_its_token_may_read_the_node_and_the_service() {
    let (server_agent, server) = start_with(&flags_with("")).await;
    let (_agent, client, _dir) = client_agent(&server_agent).await;
    let target = json!({"Node": "far", "Address": "127.0.0.2", "Service": {"Service": "db"}});
    as_root(&server, "PUT", "/v1/catalog/register", &target).await;

    for (node, service, status, reason) in [
        ("read", "read", "passing", ""),
        ("deny", "read", "critical", "lacks permission 'node:read'"),
        ("read", "deny", "critical", "lacks permission 'service:read'"),
    ] {
        let rules = format!(
            r#"node "c1" {{ policy = "write" }} node "far" {{ policy = "{node}" }} service "db" {{ policy = "{service}" }}"#
        );
        let secret = token_with_rules(&server, &rules).await;
        let name = format!("{node}-{service}");
        let check = json!({"Name": name, "AliasNode": "far", "AliasService": "db", "Status": "warning"});
        client.put(&format!("/v1/agent/check/register?token={secret}"), &check).await;

        until_ok("the check has its result", 5 * SECOND, async || {
            let check = client.get(&format!("/v1/agent/checks?token={ROOT}")).await.json()[&name].take();
            let fits = check["Status"] == status && check["Output"].to_string().contains(reason);
            if fits { Ok(()) } else { Err(check.to_string()) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_learns_its_exposed_address_only_if_its_token_may_read_the_service() {
    let (server_agent, server) = start_with(&flags_with("")).await;
    let (_agent, client, _dir) = client_agent(&server_agent).await;
    let policy = |access: &str| json!({"Name": "web", "Rules": format!(r#"service "web" {{ policy = "{access}" }}"#)});
    let created = as_root(&server, "PUT", "/v1/acl/policy", &policy("write")).await;
    let policy_path = format!("/v1/acl/policy/{}", created["ID"].as_str().unwrap());
    let secret = token(&server, json!({"Policies": [{"Name": "web"}]})).await;

    let subnet = Subnet::new();
    let port = PORTS.cycle().nth(usize::from_str_radix(&digest("service:web"), 16).unwrap() % PORTS.len()).unwrap();
    let sidecar = TcpListener::bind((subnet.address(1), port)).await.unwrap();
    let application = TcpListener::bind((subnet.address(2), 0)).await.unwrap();
    let check = json!({"HTTP": format!("http://{}/", application.local_addr().unwrap()), "Interval": "1s"});
    client.put(&format!("/v1/agent/service/register?token={secret}"), &json!({"Name": "web", "Check": check})).await;
    let until_listed = async |id: &str| {
        let path = format!("/v1/internal/ui/node/c1?token={ROOT}");
        until(id, 5 * SECOND, async || server.get(&path).await.body.contains(id)).await;
    };
    until_listed("service:web").await;

    as_root(&server, "PUT", &policy_path, &policy("deny")).await;
    let proxy = json!({"DestinationServiceName": "web", "DestinationServiceID": "web", "Expose": {"Checks": true}});
    let registration =
        json!({"Kind": "connect-proxy", "Name": "web-proxy", "Address": subnet.address(1), "Port": 1, "Proxy": proxy});
    as_root(&client, "PUT", "/v1/agent/service/register", &registration).await;
    until_listed("web-proxy").await;

    // The agent asks for the address after each of the first two probes, which fail when their connections are dropped.
    drop(timeout(60 * SECOND, application.accept()).await.unwrap());
    let second_probe = timeout(60 * SECOND, application.accept()).await.unwrap();
    assert!(sidecar.accept().now_or_never().is_none());

    as_root(&server, "PUT", &policy_path, &policy("read")).await;
    drop((second_probe, application));
    timeout(60 * SECOND, sidecar.accept()).await.unwrap().unwrap();
}
