//! A splitter with `Connections` divides the TCP connections of sidecars and gateways.

use std::collections::BTreeSet;

use serde_json::json;
use weft_testkit::{
    Agent, Backend, Line, ProxyKind, SECOND, Scratch, callee, caller, free_port, tcp, until, with_both_proxies,
};

/// Waits until a series of connections reaches exactly these services, and none fails.
async fn until_reaching(port: u16, wanted: &[&str]) {
    until(&format!("port {port} leads to {wanted:?}"), 10 * SECOND, async || {
        let mut reached = BTreeSet::new();
        for _ in 0..20 {
            let Ok(answer) = tcp(port).await else { return false };
            reached.insert(answer.split(' ').next().unwrap().to_owned());
        }
        Vec::from_iter(reached) == wanted
    })
    .await;
}

with_both_proxies!(new_weights_move_new_connections_and_keep_open_ones);
async fn new_weights_move_new_connections_and_keep_open_ones(proxy: ProxyKind, _: ProxyKind) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let mut running = Vec::new();
    for name in ["db", "next"] {
        let backend = Backend::tcp(name).await;
        agent.register(&callee(name, name, backend.port, free_port())).await;
        running.push((backend, ProxyKind::Own.sidecar_for(&scratch, &agent, name).await));
    }
    let split = async |percent: u32| {
        let splits = json!([{ "Weight": 100 - percent }, { "Weight": percent, "Service": "next" }]);
        agent
            .write_config(&json!({ "Kind": "service-splitter", "Name": "db", "Connections": true, "Splits": splits }))
            .await;
    };
    split(0).await;

    let [upstream, edge] = std::array::from_fn(|_| free_port());
    agent.register(&caller("web", free_port(), &json!([{ "DestinationName": "db", "LocalBindPort": upstream }]))).await;
    let listeners = json!([{ "Port": edge, "Services": [{ "Name": "db" }] }]);
    agent.write_config(&json!({ "Kind": "ingress-gateway", "Name": "edge", "Listeners": listeners })).await;
    let _sidecar = proxy.sidecar_for(&scratch, &agent, "web").await;
    let _gateway = proxy.gateway(&scratch, &agent, "ingress", "edge", free_port(), &[]).await;

    let mut open = Vec::new();
    for port in [upstream, edge] {
        until_reaching(port, &["db"]).await;
        let mut line = Line::open(port).await.unwrap();
        line.exchange("before").await.unwrap();
        open.push(line);
    }
    for (percent, wanted) in [(50, &["db", "next"][..]), (100, &["next"])] {
        split(percent).await;
        until_reaching(upstream, wanted).await;
        until_reaching(edge, wanted).await;
    }

    // Envoy closes the connections of a changed listener after a second.
    tokio::time::sleep(2 * SECOND).await;
    for line in &mut open {
        assert!(line.exchange("after").await.unwrap().starts_with("db "));
    }
}
