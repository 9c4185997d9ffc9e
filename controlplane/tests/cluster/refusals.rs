//! Any agent shows the refusals and the requests of proxies that are connected to other agents.

use std::cell::Cell;
use std::time::Duration;

use serde_json::{Value, json};
use weft_testkit::{Backend, Cluster, Sidecar, call_once, first_call, free_port, pair, run, until_ok};

#[tokio::test(flavor = "multi_thread")]
async fn refusals_and_taps_reach_across_servers_and_client_agents() {
    let cluster = Cluster::formed(3).await;
    let mut client = cluster.agent(1).await;
    let backend = Backend::http("api").await;
    let upstream = free_port();
    let [api, web] = pair(backend.port, upstream);
    client.put("/v1/agent/service/register", &api).await;
    cluster.servers[0].put("/v1/agent/service/register", &web).await;
    client.put("/v1/config", r#"{"Kind": "service-defaults", "Name": "api", "Protocol": "http"}"#).await;
    let _api = Sidecar::start(cluster.path(), "api", std::slice::from_ref(&client.setup.address)).await;
    let _web = Sidecar::start_built_in(cluster.path(), "web", &cluster.servers[0].setup.address).await;
    first_call(upstream).await;
    client.put("/v1/connect/intentions/exact?source=web&destination=api", r#"{"Action": "deny"}"#).await;

    let top = async |service: &str, agent: &str| {
        let output =
            run(&["top", service, "--duration=5s", "--format=json", &format!("--http-addr={agent}:8500")]).await;
        let table: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
        let tap = &table["Tap"];
        let row = &table["Requests"][0];
        json!([tap["Tapping"], tap["Servers"]["Answered"], row["From"], row["To"], row["Refused"].as_u64() > Some(0)])
    };
    let is_done = Cell::new(false);
    let tops = async {
        let tops = tokio::join!(top("api", &client.setup.address), top("web", &cluster.servers[1].setup.address));
        is_done.set(true);
        tops
    };
    let calls = async {
        let mut refused = 0;
        for _ in (0..600).take_while(|_| !is_done.get()) {
            refused += u64::from(call_once(upstream).await.unwrap().status == 403);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        refused
    };
    let ((of_api, of_web), refused) = tokio::join!(tops, calls);
    let expected = json!([1, 3, "web", "api", true]);
    assert_eq!([&of_api, &of_web], [&expected; 2]);
    for agent in cluster.servers.iter().chain([&client]) {
        until_ok("all refusals are counted once", Duration::from_secs(10), async || {
            let answer = agent.ask("/v1/weft/refusals").await?;
            if answer["Pairs"][0]["Count"] == refused { Ok(()) } else { Err(answer.to_string()) }
        })
        .await;
    }
    // The open streams of access logs do not keep an agent from stopping.
    client.terminate().await;
}
