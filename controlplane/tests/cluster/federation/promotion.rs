//! A secondary becomes the primary: planned, and after the loss of the primary.

use serde_json::{Value, json};
use weft_testkit::{Server, until_ok};

use super::{ACLS, DEFAULTS, SECOND, defaults, federation, names, ok, send, until, weft};

async fn active_root(server: &Server) -> Value {
    ok(server, "GET", "/v1/connect/ca/roots", &Value::Null).await["ActiveRootID"].clone()
}

/// Waits until the datacenters have this primary, and sign with a root other than `former`. Returns that root.
async fn until_following(servers: &[&Server], primary: &str, former: &Value) -> Value {
    let roots = until(servers[0], "/v1/connect/ca/roots", |roots| roots["ActiveRootID"] != *former).await;
    for server in servers {
        until(server, "/v1/weft/datacenters", |overview| overview["Primary"] == primary).await;
        until(server, "/v1/connect/ca/roots", |own| own["ActiveRootID"] == roots["ActiveRootID"]).await;
        until(server, &format!("/v1/agent/connect/ca/leaf/under-{primary}"), |leaf| leaf["CertPEM"].is_string()).await;
    }
    roots["ActiveRootID"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_promotes_a_secondary() {
    let mut cluster = federation(3, ACLS).await;
    let [dc1, dc2, dc3] = &mut cluster.servers[..] else { panic!("three servers") };
    let first = active_root(dc1).await;
    ok(dc1, "PUT", "/v1/config", &defaults("before", "http")).await;
    assert_eq!(weft(dc3, "datacenter promote dc2").await.unwrap(), "Datacenter dc2 is the primary\n");
    assert_eq!(names(&ok(dc2, "GET", DEFAULTS, &Value::Null).await), ["before"]);
    let second = until_following(&[dc2, dc1, dc3], "dc2", &first).await;
    let leaf = ok(dc2, "GET", "/v1/agent/connect/ca/leaf/web", &Value::Null).await["CertPEM"].to_string();
    assert_eq!(leaf.matches("BEGIN").count(), 2, "the former primary has cross-signed the root");
    ok(dc1, "PUT", "/v1/config", &defaults("planned", "http")).await;
    until(dc3, DEFAULTS, |entries| names(entries) == ["before", "planned"]).await;
    assert_eq!(ok(dc1, "GET", "/v1/weft/datacenters", &Value::Null).await["SetAside"], 0);
    assert_eq!(send(dc2, "PUT", "/v1/acl/bootstrap", &Value::Null).await.0, 403, "the ACLs are bootstrapped already");

    // The primary accepts a write that nobody copies, and is lost.
    dc1.kill();
    dc3.kill();
    ok(dc2, "PUT", "/v1/config", &defaults("uncopied", "http")).await;
    dc2.kill();
    dc1.restart();
    dc3.restart();
    until(dc3, "/v1/weft/datacenters", |overview| super::reachable(overview) == 1).await;
    let refusal = weft(dc3, "datacenter promote dc3").await.unwrap_err();
    assert!(refusal.contains("promote with --force"), "{refusal}");
    assert!(weft(dc3, "datacenter promote --force dc3").await.unwrap().contains("The copy of dc2"));
    until(dc1, "/v1/weft/datacenters", |overview| overview["Primary"] == "dc3").await;
    let away = json!([{"Datacenter": "dc2", "Peer": "", "Connected": false}]);
    until(dc3, "/v1/weft/rotation", |rotation| rotation["Distribution"]["OpenClusters"] == away).await;
    assert_eq!(active_root(dc3).await, second, "the proxies of dc2 would refuse the new root");
    ok(dc1, "PUT", "/v1/config", &defaults("forced", "http")).await;

    dc2.restart();
    until(dc2, DEFAULTS, |entries| names(entries) == ["before", "forced", "planned"]).await;
    until_following(&[dc3, dc2, dc1], "dc3", &second).await;
    let (listed, _) = until_ok("the list is shown", SECOND, async || weft(dc2, "datacenter set-aside").await).await;
    assert_eq!(names(&serde_json::from_str::<Value>(&listed).unwrap()["ConfigEntries"]), ["uncopied"]);
}
