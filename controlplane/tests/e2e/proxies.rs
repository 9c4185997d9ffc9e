//! The xDS acknowledgements and rejections (NACKs) of proxies, in the API and in `weft proxies`.

use std::net::TcpListener;
use std::time::Duration;

use serde_json::{Value, json};
use weft_testkit::{Agent, BuiltInProxy, Mesh, Plan, Protocol, Xds, caller, free_port, run, until_ok};

const SOON: Duration = Duration::from_secs(10);

/// The record of a connected proxy in the API.
pub(crate) async fn proxy(agent: &Agent, node: &str) -> Result<Value, String> {
    let all = agent.get("/v1/weft/proxies").await;
    let found = all.as_array().into_iter().flatten().find(|proxy| proxy["node"] == node);
    found.cloned().ok_or_else(|| format!("{node} is not in {all}"))
}

/// The xDS resource types that a proxy has subscribed to; an error unless it has acknowledged the newest resources of
/// all types.
fn in_step(proxy: &Value) -> Result<Vec<String>, String> {
    let types = proxy["types"].as_object().ok_or("no types")?;
    let is_acked = |of: &Value| of["sent_version"] == of["acked_version"] && of["acked_index"].as_u64() > Some(0);
    if types.values().all(is_acked) { Ok(types.keys().cloned().collect()) } else { Err(proxy.to_string()) }
}

async fn lists_both_sidecars(xds: Xds) {
    let mesh = Plan::of(Protocol::Http).over(xds).start().await;
    for (node, cluster) in [("web-sidecar-proxy", "web"), ("api-1-sidecar-proxy", "api")] {
        let (types, _) = until_ok("all types are acknowledged", SOON, async || {
            let proxy = proxy(&mesh.agent, node).await?;
            assert_eq!(proxy["cluster"], cluster);
            if proxy["health"] != "passing" {
                return Err(proxy.to_string());
            }
            in_step(&proxy)
        })
        .await;
        for of in ["rtds", "cds", "lds"] {
            assert!(types.iter().any(|found| found == of), "{types:?}");
        }
    }
    until_ok("a brief answer only counts the synced proxies", SOON, async || {
        let brief = mesh.agent.get("/v1/weft/proxies?all&brief").await;
        if brief["Total"] == 2 && brief["Proxies"] == json!([]) { Ok(()) } else { Err(brief.to_string()) }
    })
    .await;
    let shown = run(&["proxies", "--http-addr", &mesh.agent.address()]).await;
    assert_eq!(shown.code, 0, "{}", shown.stderr);
    assert!(shown.stdout.contains("web-sidecar-proxy") && shown.stdout.contains("in step"), "{}", shown.stdout);
}

#[tokio::test]
async fn acknowledgements_over_delta_xds_are_listed() {
    lists_both_sidecars(Xds::Delta).await;
}

#[tokio::test]
async fn acknowledgements_over_state_of_the_world_xds_are_listed() {
    lists_both_sidecars(Xds::StateOfTheWorld).await;
}

#[tokio::test]
async fn a_disconnected_proxy_is_removed_from_the_list() {
    let Mesh { web, api, agent, scratch, .. } = Plan::of(Protocol::Tcp).start().await;
    drop(web);
    until_ok("one proxy is left", SOON, async || {
        let proxies = agent.get("/v1/weft/proxies").await;
        if proxies.as_array().is_some_and(|proxies| proxies.len() == 1) { Ok(()) } else { Err(proxies.to_string()) }
    })
    .await;
    drop((api, scratch));
}

/// If a proxy cannot open a listener's port, the API has the proxy's error message, and the other upstream keeps
/// working.
#[tokio::test]
async fn a_nack_is_listed_with_its_reason_and_affects_no_other_resource() {
    for own in [BuiltInProxy::Neither, BuiltInProxy::Caller] {
        let mut mesh = Plan::of(Protocol::Http).with_built_in(own).start().await;
        mesh.web.process.expect_complaint("Address already in use");
        rejects_a_port_in_use(&mesh).await;
    }
}

async fn rejects_a_port_in_use(mesh: &Mesh) {
    mesh.agent.write_config(&json!({ "Kind": "service-defaults", "Name": "other", "Protocol": "http" })).await;
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let upstreams = json!([
        { "DestinationName": "api", "LocalBindPort": mesh.upstream },
        { "DestinationName": "other", "LocalBindPort": port },
    ]);
    mesh.agent.register(&caller("web", mesh.web_public, &upstreams)).await;
    until_ok("the NACK is listed", SOON, async || {
        let proxy = proxy(&mesh.agent, "web-sidecar-proxy").await?;
        let refusal = proxy["types"]["lds"]["last_nack"].to_string();
        if refusal.contains(&port.to_string()) { Ok(()) } else { Err(proxy.to_string()) }
    })
    .await;
    let shown = run(&["proxies", "--http-addr", &mesh.agent.address()]).await;
    assert!(shown.stdout.contains("refused") && shown.stdout.contains(&port.to_string()), "{}", shown.stdout);
    mesh.call().await.unwrap();
    mesh.agent.intend("web", "api", "deny").await;
    until_ok("the proxy still receives changes", SOON, async || match mesh.call().await {
        Err(text) if text.starts_with("403") => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    // With a free port, the proxy accepts the listener.
    let upstreams = json!([
        { "DestinationName": "api", "LocalBindPort": mesh.upstream },
        { "DestinationName": "other", "LocalBindPort": free_port() },
    ]);
    mesh.agent.register(&caller("web", mesh.web_public, &upstreams)).await;
    until_ok("all types are acknowledged", SOON, async || in_step(&proxy(&mesh.agent, "web-sidecar-proxy").await?))
        .await;
}
