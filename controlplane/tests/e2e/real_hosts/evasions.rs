//! The redirection leads nobody around a loopback address or a firewall.

use serde_json::json;
use weft_testkit::in_own_network;

use super::drawn::Drawn;
use super::host::{Host, as_user, call, until_result};

async fn an_application_on_loopback_stays_private(has_envoy: bool) {
    if !in_own_network() {
        return;
    }
    let mut host = Host::start(&Drawn { has_envoy, dead: Some("db"), ..Drawn::default() }).await;
    host.serve(&format!("env BIND=::ffff:127.0.0.1 {}", as_user(2001)), "db", 5000).await;
    let from_proxy = r#"s/"sidecar_service":{/&"proxy":{"config":{"caller_address":"proxy"}},/g"#;
    host.shell(&format!("sed -i '{from_proxy}' /etc/weft.d/agent.json")).await.unwrap();
    host.weft("transparent enable").await.unwrap();

    until_result(&host.client, ",10.78.0.1,5000", "db sees 127.0.0.6").await;
    until_result(&host.stranger, ",10.79.0.1,8080", "api sees 127.0.0.6").await;
    let results = call(&host.stranger, 10.0, ",10.79.0.1,5000 ,10.79.0.1,21000 ,fd79::1,21000").await;
    assert!(results.values().all(|result| !result.contains("sees")), "{results:?}");

    let sources = json!([{ "Network": "10.79.0.3" }]);
    host.agent.write_config(&json!({ "Kind": "network-intentions", "Name": "db", "Sources": sources })).await;
    until_result(&host.stranger, "10.79.0.3,10.79.0.1,21000", "db sees 127.0.0.6").await;
    let results = call(&host.stranger, 10.0, "10.79.0.2,10.79.0.1,21000").await;
    assert!(results.values().all(|result| !result.contains("sees")), "{results:?}");

    host.shell(r#"sed -i '1i firewall_sees = "sidecars"' /etc/weft-transparent.hcl"#).await.unwrap();
    super::verified::until_printed(&host, "nft list table inet weft_unavailable", "chain arriving").await;
    until_result(&host.stranger, ",10.79.0.1,5000", "refused").await;
    until_result(&host.stranger, ",10.79.0.1,8080", "api sees 127.0.0.6").await;
}

#[tokio::test]
async fn the_built_in_proxy_keeps_loopback_private() {
    an_application_on_loopback_stays_private(false).await;
}

#[tokio::test]
async fn envoy_keeps_loopback_private() {
    an_application_on_loopback_stays_private(true).await;
}
