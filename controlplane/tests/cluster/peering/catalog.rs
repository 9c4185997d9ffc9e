//! The life of a peering, and what a peer sees of the catalog.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use weft_testkit::{Cluster, Server, Setup, until_ok};

use super::{
    ROOT, WAIT, export, get, independent, peer, put, send, two_clusters, until, until_ready, until_state, weft,
};

async fn register(server: &Server, name: &str, status: &str) {
    let service = json!({"Service": name, "Port": 80, "Tags": ["v1"]});
    let check = json!({"Name": "probe", "ServiceID": name, "Status": status, "Output": "confidential"});
    put(
        server,
        "/v1/catalog/register",
        json!({"Node": "host", "Address": "127.0.0.77", "Service": service, "Check": check}),
    )
    .await;
}

async fn until_imported(server: &Server, peer: &str, expected: &[&str]) {
    let has_them = |all: &Value| all.as_object().unwrap().keys().eq(expected);
    until(server, &format!("/v1/catalog/services?peer={peer}"), has_them).await;
}

pub(super) async fn dig(server: &Server, name: &str, kind: &str) -> String {
    let mut command = tokio::process::Command::new("dig");
    command.args([&format!("@{}", server.setup.address), "-p", "8600", "+short", name, kind]);
    String::from_utf8(command.output().await.unwrap().stdout).unwrap().trim().to_owned()
}

#[tokio::test]
async fn maintenance_and_the_end_of_a_pod_at_a_peer_are_no_failed_checks() {
    let clusters = two_clusters("").await;
    let [east, west] = &clusters.servers[..] else { unreachable!() };
    register(east, "api", "critical").await;
    export(east, "customer", &["api"]).await;
    peer(east, west).await;

    let is_listed = |edges: &Value| edges["SickInstances"].to_string().contains("api on host fails a health check");
    until(west, "/v1/weft/edges", is_listed).await;

    let maintenance = json!({"Name": "_service_maintenance:api", "ServiceID": "api", "Status": "critical"});
    let proxy = json!({"DestinationServiceName": "api", "DestinationServiceID": "api"});
    let meta = json!({"weft-terminating": "true"});
    let sidecar = json!({"Kind": "connect-proxy", "Service": "api-proxy", "Port": 81, "Proxy": proxy, "Meta": meta});
    let cases =
        [("Check", maintenance, "CheckID", "_service_maintenance:api"), ("Service", sidecar, "ServiceID", "api-proxy")];

    for (field, value, id_field, id) in cases {
        put(east, "/v1/catalog/register", json!({"Node": "host", "Address": "127.0.0.77", field: value})).await;
        until(west, "/v1/weft/edges", |edges| !is_listed(edges)).await;

        put(east, "/v1/catalog/deregister", json!({"Node": "host", id_field: id})).await;
        until(west, "/v1/weft/edges", is_listed).await;
    }
}

#[tokio::test]
async fn a_peer_reads_what_is_exported_to_it_and_nothing_else() {
    let acls =
        format!("acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{ROOT}\" }} }}");
    let clusters = two_clusters(&acls).await;
    let [east, west] = &clusters.servers[..] else { unreachable!() };
    for (server, name) in [(east, "api"), (east, "db"), (west, "web")] {
        register(server, name, "passing").await;
    }
    export(east, "customer", &["api"]).await;
    export(west, "supplier", &["*"]).await;
    peer(east, west).await;
    until_imported(west, "supplier", &["api"]).await;
    until_imported(east, "customer", &["web"]).await;
    assert_eq!(get(west, "/v1/imported-services").await, json!([{"Service": "api", "SourcePeer": "supplier"}]));
    assert_eq!(get(west, "/v1/health/service/api").await, json!([]));
    assert_eq!(get(west, "/v1/catalog/node/host?peer=supplier").await["Services"]["api"]["PeerName"], "supplier");
    let health = "/v1/health/service/api?peer=supplier";
    let found = get(west, health).await;
    assert_eq!(
        (&found[0]["Node"]["PeerName"], &found[0]["Checks"][0]["CheckID"]),
        (&json!("supplier"), &json!("api:overall-check"))
    );
    assert!(!found.to_string().contains("confidential"), "{found}");
    assert_eq!(
        weft(west, "peering list").await.unwrap().split_whitespace().skip(7).collect::<Vec<_>>(),
        ["supplier", "ACTIVE", "1", "1"]
    );

    // A rule for the name `api` is about this cluster's service. Only rules for all names cover those of peers.
    let by_peer = json!({"Name": "by-peer", "Service": {"Service": "api", "Peer": "supplier"}});
    let failover = json!({"Targets": [{"Peer": "unknown"}, {"Peer": "supplier"}]});
    for query in [by_peer, json!({"Name": "by-failover", "Service": {"Service": "api", "Failover": failover}})] {
        send(west, "POST", "/v1/query", query).await;
    }
    for (name, rule, is_visible) in [("one", "service \"api\"", false), ("all", "service_prefix \"\"", true)] {
        let rules = format!("{rule} {{ policy = \"read\" }}\nnode_prefix \"\" {{ policy = \"read\" }}");
        put(west, "/v1/acl/policy", json!({"Name": name, "Rules": rules})).await;
        let anonymous = json!({"Policies": [{"Name": name}]});
        put(west, "/v1/acl/token/00000000-0000-0000-0000-000000000002", anonymous).await;
        assert_eq!(west.get(health).await[0].is_object(), is_visible, "{rule}");
        for query in ["by-peer", "by-failover"] {
            let found = west.get(&format!("/v1/query/{query}/execute")).await;
            assert_eq!(found["Nodes"][0]["Service"]["PeerName"] == "supplier", is_visible, "{rule}: {found}");
        }
        for name in [
            "api.service.supplier.peer",
            "v1.API.service.supplier.peer",
            "host.node.supplier.peer",
            "by-peer.query",
            "by-failover.query",
        ] {
            let expected = if is_visible { "127.0.0.77" } else { "" };
            assert_eq!(dig(west, &format!("{name}.consul"), "A").await, expected, "{rule}: {name}");
        }
    }
    let srv = dig(west, "_api._tcp.service.supplier.peer.consul", "SRV").await;
    assert_eq!(srv, "1 1 80 host.node.supplier.peer.consul.");
    assert_eq!(dig(west, "db.service.supplier.peer.consul", "A").await, "");
    assert_eq!(west.try_send("GET", "/v1/peerings", "").await.unwrap().status, 403);

    register(east, "api", "critical").await;
    until(west, health, |found| found[0]["Checks"][0]["Status"] == "critical").await;
    export(east, "customer", &["db"]).await;
    until_imported(west, "supplier", &["db"]).await;
    export(east, "another", &["db"]).await;
    until_imported(west, "supplier", &[]).await;
}

#[tokio::test]
async fn a_token_works_once_and_either_side_can_end_the_peering() {
    let clusters = two_clusters("").await;
    let [east, west] = &clusters.servers[..] else { unreachable!() };
    let establish = async |server, name: &str, token: &str| {
        weft(server, &format!("peering establish --name {name} --peering-token {token}")).await.unwrap_err()
    };
    let replaced = weft(east, "peering generate-token --name customer").await.unwrap();
    let unused = weft(east, "peering generate-token --name customer").await.unwrap();
    assert_eq!(get(east, "/v1/peering/CUSTOMER").await["State"], "PENDING");
    assert!(establish(east, "myself", &unused).await.contains("cannot create a peering within the same cluster"));
    assert!(establish(west, "supplier", &replaced).await.contains("a new peering token must be generated"));
    assert!(establish(west, "Not_A_Label", &unused).await.contains("is not a valid peer name"));
    assert_eq!(get(west, "/v1/peerings").await, json!([]));

    // The secret is not sent to a server that the token's CAs do not vouch for.
    let decode = |token: &str| serde_json::from_slice::<Value>(&STANDARD.decode(token).unwrap()).unwrap();
    let mut misled = decode(&unused);
    misled["ServerAddresses"] = json!([format!("{}:8300", west.setup.address)]);
    let refusal = establish(west, "supplier", &STANDARD.encode(misled.to_string())).await;
    assert!(refusal.contains("no server can be reached"), "{refusal}");

    register(east, "api", "passing").await;
    register(west, "web", "passing").await;
    export(east, "customer", &["api"]).await;
    export(west, "supplier", &["web"]).await;
    let used = peer(east, west).await;
    assert!(establish(west, "supplier", &used).await.contains("a new peering token must be generated"));
    assert!(weft(west, "peering generate-token --name supplier").await.unwrap_err().contains("this cluster dials it"));
    let second = weft(east, "peering generate-token --name second").await.unwrap();
    assert!(establish(west, "second", &second).await.contains("each trust domain can have one peering"));
    let secret = decode(&used)["EstablishmentSecret"].as_str().unwrap().to_owned();
    for server in [east, west] {
        assert!(!format!("{}{}", server.log(), get(server, "/v1/peerings").await).contains(&secret));
    }

    for (deleting, name, other, its_name) in
        [(east, "customer", west, "supplier"), (west, "supplier", east, "customer")]
    {
        until_imported(west, "supplier", &["api"]).await;
        until_imported(east, "customer", &["web"]).await;
        assert!(weft(deleting, "peering delete --name typo").await.unwrap().starts_with("Nothing was deleted"));
        assert!(weft(deleting, &format!("peering delete --name {name}")).await.unwrap().starts_with("Successfully"));
        until_state(other, its_name, "TERMINATED").await;
        until(deleting, "/v1/peerings", |all| all.as_array().unwrap().iter().all(|one| one["Name"] != name)).await;
        until_imported(west, "supplier", &[]).await;
        until_imported(east, "customer", &[]).await;
        peer(east, west).await;
    }
}

#[tokio::test]
async fn every_server_knows_the_state_and_the_stream_survives_their_failures() {
    let mut clusters = Cluster::start(0);
    let shared = independent(Setup { expect: 3, ..clusters.setup(1) }, "").await;
    for number in 1..=3 {
        clusters.add(Setup { expect: 3, more: shared.more.clone(), ..clusters.setup(number) });
    }
    clusters.wait_formed().await;
    let single = independent(clusters.alone(4), "").await;
    let single = clusters.add(single);
    until_ready(&clusters.servers[0]).await;
    until_ready(&clusters.servers[single]).await;
    export(&clusters.servers[single], "customer", &["*"]).await;
    register(&clusters.servers[single], "api", "passing").await;
    peer(&clusters.servers[single], &clusters.servers[1]).await;
    for server in &clusters.servers[..3] {
        assert_eq!(get(server, "/v1/peering/supplier").await["State"], "ACTIVE");
    }

    let leader = clusters.leader(0).await;
    clusters.servers[leader].kill();
    register(&clusters.servers[single], "db", "passing").await;
    let other = (leader + 1) % 3;
    until_imported(&clusters.servers[other], "supplier", &["api", "db"]).await;

    // A frozen peer closes no connection. What was imported stays.
    clusters.servers[single].signal("STOP");
    let failing = until_state(&clusters.servers[other], "supplier", "FAILING").await;
    assert!(failing["StreamStatus"]["LastError"].is_string(), "{failing}");
    until_imported(&clusters.servers[other], "supplier", &["api", "db"]).await;
    clusters.servers[single].kill();
    clusters.servers[single].restart();
    until_ok("the peering is active again", WAIT, async || {
        let text = weft(&clusters.servers[other], "peering read --name supplier").await?;
        if text.contains("ACTIVE") { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_refuse_gateways_outside_the_allowed_networks() {
    let cluster = two_clusters(r#"peering { allowed_networks = ["SUBNET.0/24"] }"#).await;
    let allowed = cluster.address(9);
    let acceptor = &cluster.servers[0];
    let dialer = &cluster.servers[1];
    peer(acceptor, dialer).await;
    for (exporter, importer, consumer, name) in
        [(acceptor, dialer, "customer", "supplier"), (dialer, acceptor, "supplier", "customer")]
    {
        let api =
            json!({"Kind": "connect-proxy", "Service": "proxy", "Port": 1, "Proxy": {"DestinationServiceName": "api"}});
        let gateways = [allowed.as_str(), "127.0.0.1", "::ffff:127.0.0.1", "localhost"].into_iter().enumerate();
        let gateways = gateways.map(|(id, address)| {
            json!({"Kind": "mesh-gateway", "Service": "gateway", "ID": id.to_string(), "Address": address, "Port": 1})
        });
        for service in gateways.chain([api]) {
            put(exporter, "/v1/catalog/register", json!({"Node": "host", "Address": "127.0.0.77", "Service": service}))
                .await;
        }
        export(exporter, consumer, &["api"]).await;
        let path = format!("/v1/health/connect/api?peer={name}");
        until(importer, &path, |all| all.as_array().unwrap().len() == 4).await;
        let passing = get(importer, &format!("{path}&passing")).await;
        let addresses: Vec<_> = passing.as_array().unwrap().iter().map(|found| &found["Service"]["Address"]).collect();
        assert_eq!(addresses, [allowed.as_str()]);
        let explained = get(importer, &path).await.to_string();
        assert!(explained.contains("127.0.0.1 is not in peering.allowed_networks"), "{explained}");
    }
}
