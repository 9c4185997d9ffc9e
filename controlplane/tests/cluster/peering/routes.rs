//! The exporter's routers, splitters and redirects, and its terminating gateways, in the calls of a peer.

use std::path::Path;

use serde_json::{Value, json};
use weft_testkit::{Backend, BackgroundCalls, Http1, ProxyKind, Server, Sidecar, free_port, tcp, until_ok};

use super::calls::{configure, envoy, gateway, register};
use super::{WAIT, export, peer, put, two_clusters, weft};

/// Starts a terminating gateway for instances without a sidecar, each with its service and its ID.
pub(super) async fn terminating(dir: &Path, server: &Server, instances: &[(&str, &str, &Backend)]) -> Sidecar {
    for (name, id, backend) in instances {
        let service = json!({"Name": name, "ID": id, "Address": "127.0.0.1", "Port": backend.port});
        put(server, "/v1/agent/service/register", service).await;
    }
    configure(server, "terminating-gateway", "exit", json!({"Services": [{"Name": "*"}]})).await;
    let service = json!({"Kind": "terminating-gateway", "Name": "exit", "Address": "127.0.0.1", "Port": free_port()});
    put(server, "/v1/agent/service/register", service).await;
    Sidecar::start_gateway(ProxyKind::Own.varied(), dir, "exit", &server.setup.address).await
}

/// Waits until a path gets an answer that begins with `wanted` on all ports.
async fn until_answer(ports: &[u16], path: &str, wanted: &str) {
    for port in ports {
        until_ok(&format!("{path} gets {wanted}"), WAIT, async || {
            let reply = Http1::to(*port).get(path).await?;
            let found = format!("{} {}", reply.status, reply.text());
            if found.starts_with(wanted) { Ok(()) } else { Err(found) }
        })
        .await;
    }
}

fn at_peer(name: &str, port: u16) -> Value {
    json!({"DestinationName": name, "DestinationPeer": "supplier", "LocalBindPort": port, "Config": {"connect_timeout_ms": 10_000}})
}

#[tokio::test(flavor = "multi_thread")]
async fn the_routes_of_the_exporter_come_and_go_without_a_failed_call() {
    let clusters = two_clusters("default_intention_policy = \"deny\"").await;
    let ([east, west], dir) = (&clusters.servers[..], clusters.path()) else { unreachable!() };
    let [api, next, blue, green] = ["api", "next", "blue", "green"].map(Backend::http);
    let (api, next, blue, green, db) = tokio::join!(api, next, blue, green, Backend::tcp("db"));
    let [web, cron, alias, web_db, cron_db] = [(); 5].map(|()| free_port());
    let redirected = json!({"DestinationName": "alias", "LocalBindPort": alias});
    register(west, "web", 9, json!([at_peer("api", web), at_peer("store", web_db), redirected])).await;
    register(west, "cron", 9, json!([at_peer("api", cron), at_peer("store", cron_db)])).await;
    configure(west, "service-defaults", "alias", json!({"Protocol": "http"})).await;
    configure(west, "service-resolver", "alias", json!({"Redirect": {"Service": "api", "Peer": "supplier"}})).await;
    register(east, "api", api.port, json!([])).await;
    register(east, "next", next.port, json!([])).await;
    let permit = |action: &str, path: &str| json!({"Action": action, "HTTP": {"PathPrefix": path}});
    let sources = json!([{"Name": "web", "Peer": "customer", "Action": "allow"},
        {"Name": "cron", "Peer": "customer", "Permissions": [permit("deny", "/admin"), permit("allow", "/")]}]);
    for name in ["api", "next", "legacy"] {
        configure(east, "service-defaults", name, json!({"Protocol": "http"})).await;
        configure(east, "service-intentions", name, json!({"Sources": sources})).await;
    }
    configure(east, "service-defaults", "private", json!({"Protocol": "http"})).await;
    configure(east, "service-intentions", "db", json!({"Sources": [sources[0]]})).await;
    configure(east, "service-resolver", "store", json!({"Redirect": {"Service": "db"}})).await;
    export(east, "customer", &["api", "store"]).await;
    let linked = [("legacy", "blue", &blue), ("legacy", "green", &green), ("db", "db", &db)];
    let _proxies = tokio::join!(
        gateway(ProxyKind::Own, dir, east, "gateway"),
        terminating(dir, east, &linked),
        Sidecar::start_built_in(dir, "api", &east.setup.address),
        envoy(dir, east, "next"),
        envoy(dir, west, "web"),
        Sidecar::start_built_in(dir, "cron", &west.setup.address),
    );
    peer(east, west).await;
    let all = [web, cron, alias];
    until_answer(&all, "/", "200 api").await;
    until_ok("a redirect leads to a linked TCP service", WAIT, async || tcp(web_db).await).await;
    assert!(tcp(cron_db).await.is_err());
    let calls = BackgroundCalls::tcp(web_db);
    peer(east, west).await;
    calls.end().await.assert_none_failed();

    let calls = [web, cron].map(BackgroundCalls::http);
    let subsets = json!({"blue": {"Filter": "Service.ID == blue"}, "green": {"Filter": "Service.ID == green"}});
    configure(east, "service-resolver", "legacy", json!({"Subsets": subsets})).await;
    let splits =
        json!([{"Weight": 50, "Service": "next"}, {"Weight": 50, "Service": "legacy", "ServiceSubset": "green"}]);
    configure(east, "service-splitter", "api", json!({"Splits": splits})).await;
    until_answer(&all, "/", "200 next").await;
    until_answer(&all, "/", "200 green").await;
    let routes = [("next", ""), ("legacy", "blue"), ("private", "")].map(|(service, subset)| {
        json!({"Match": {"HTTP": {"PathPrefix": format!("/{service}/")}},
            "Destination": {"Service": service, "ServiceSubset": subset, "PrefixRewrite": "/"}})
    });
    configure(east, "service-router", "api", json!({"Routes": routes})).await;
    for (path, answer) in [("/next/admin", "200 next GET /admin"), ("/legacy/admin", "200 blue GET /admin")] {
        until_answer(&[web, alias], path, answer).await;
        until_answer(&[cron], path, "403").await;
    }
    until_answer(&all, "/private/x", "200 api GET /private/x").await;
    for entry in ["router --name api", "splitter --name api", "resolver --name legacy"] {
        weft(east, &format!("config delete --kind service-{entry}")).await.unwrap();
    }
    until_answer(&all, "/", "200 api").await;
    for calls in calls {
        calls.end().await.assert_none_failed();
    }
}
