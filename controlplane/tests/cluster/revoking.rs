//! After the delete of a token is acknowledged, no server accepts the token (promise I11). A new token works at once.

use serde_json::json;
use weft_testkit::{Cluster, Server, Setup, until_ok};

/// Requests without a token are allowed, because the test harness sends none. Requests with an unknown token are
/// rejected.
const ACCESS: &str = r#"acl { enabled = true, default_policy = "allow", tokens { initial_management = "8f6a1c52-4a3e-4c0b-9d55-6f1f0a7b3c21" } }"#;
const MANAGEMENT: &str = "8f6a1c52-4a3e-4c0b-9d55-6f1f0a7b3c21";

/// Repetitions of the test with a deleted token.
const ROUNDS: u32 = 8;

/// Creates a token, and returns its accessor id and secret id.
async fn token(server: &Server) -> (String, String) {
    let path = format!("/v1/acl/token?token={MANAGEMENT}");
    let body = json!({"Policies": [{"Name": "global-management"}]}).to_string();
    let created = async || {
        let reply = server.try_send("PUT", &path, &body).await?;
        if reply.status == 200 { Ok(reply.json()) } else { Err(reply.text()) }
    };
    let (created, _) = until_ok("a token is created", std::time::Duration::from_secs(20), created).await;
    (created["AccessorID"].as_str().unwrap().to_owned(), created["SecretID"].as_str().unwrap().to_owned())
}

/// Suspends a server with SIGSTOP, deletes a token on another server, and sends requests with this token to the
/// suspended server. Returns the requests that it accepts after it continues.
async fn accepted_with_deleted_token(asleep: &Server, awake: &Server) -> Vec<String> {
    let (accessor, secret) = token(awake).await;
    let known = async || {
        let reply = asleep.try_send("GET", &format!("/v1/kv/?keys&token={secret}"), "").await?;
        if reply.status == 404 || reply.status == 200 { Ok(()) } else { Err(reply.text()) }
    };
    until_ok("the token works", std::time::Duration::from_secs(20), known).await;

    asleep.signal("STOP");
    let delete = format!("/v1/acl/token/{accessor}?token={MANAGEMENT}");
    let deleted = awake.try_send("DELETE", &delete, "").await;
    let requests = [
        ("PUT", format!("/v1/kv/late?token={secret}")),
        ("GET", format!("/v1/kv/late?token={secret}")),
        ("GET", format!("/v1/catalog/services?consistent&token={secret}")),
        ("GET", format!("/v1/acl/tokens?token={secret}")),
        ("PUT", format!("/v1/agent/service/deregister/none?token={secret}")),
    ];
    let sent: Vec<_> = requests
        .map(|(method, path)| {
            let api = asleep.api();
            tokio::spawn(async move {
                let reply = api.send(method, &path, "1".to_owned()).await;
                (path, reply.map(|reply| (reply.status, reply.text())))
            })
        })
        .into();
    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    asleep.signal("CONT");
    assert_eq!(deleted.map(|reply| reply.status), Ok(200));
    let mut passed = Vec::new();
    for request in sent {
        let (path, reply) = request.await.unwrap();
        match reply {
            Ok((403, _)) | Err(_) => {}
            // The server found no leader in time, so it did not accept the deleted token.
            Ok((500, text)) if text.contains("No cluster leader") => {}
            Ok((status, text)) => passed.push(format!("{path}: {status} {text}")),
        }
    }
    passed
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_was_suspended_during_the_delete_rejects_the_token() {
    let cluster = Cluster::configured(3, ACCESS);
    cluster.wait_formed().await;
    for round in 0..ROUNDS {
        let leader = cluster.leader(0).await;
        let passed = accepted_with_deleted_token(&cluster.servers[(leader + 1) % 3], &cluster.servers[leader]).await;
        assert!(passed.is_empty(), "round {round}: {passed:#?}");
    }
}

#[tokio::test]
async fn a_client_agent_accepts_a_new_token_that_its_server_has_yet_to_apply() {
    let cluster = Cluster::configured(3, &format!("{ACCESS}\nperformance {{ raft_multiplier = 3 }}"));
    cluster.wait_formed().await;
    let leader = cluster.leader(0).await;
    let follower = &cluster.servers[(leader + 1) % 3];
    let retry_join = vec![follower.setup.address.clone()];
    let agent = Server::start(Setup { is_server: false, retry_join, ..cluster.setup(101) }, cluster.path());
    agent.leader().await;

    for _ in 0..ROUNDS {
        follower.signal("STOP");
        let (_, secret) = token(&cluster.servers[leader]).await;
        let path = format!("/v1/agent/services?token={secret}");
        let resume = async {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            follower.signal("CONT");
        };
        let (answer, ()) = tokio::join!(agent.ask(&path), resume);
        answer.unwrap();
    }
}
