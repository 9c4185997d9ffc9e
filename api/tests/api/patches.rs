//! A patch of an instance undoes no concurrent write.

use futures::future::join_all;
use serde_json::{Value, json};

use crate::support::Agent;

#[tokio::test]
async fn concurrent_patches_keep_each_other_and_a_registration() {
    let agent = Agent::start().await;
    let register =
        |port: u16| agent.done("/v1/agent/service/register", json!({"Name": "web", "Port": port, "Meta": {"a": "1"}}));
    let patch = |key: u8| agent.done("/v1/agent/service/patch/web", json!({"Set": [[format!("/Meta/k{key}"), "1"]]}));
    let read = async || serde_json::from_str::<Value>(&agent.get("/v1/agent/service/web").await.text).unwrap();

    register(80).await;
    join_all((0..8).map(patch)).await;
    assert_eq!(read().await["Meta"].as_object().unwrap().len(), 9);

    tokio::join!(register(81), patch(9));
    assert_eq!(read().await["Port"], 81);
}
