//! A primary that is rebuilt from its snapshot, and the answers to mistakes. `docs/book/lost-datacenter.md` runs under calls.

use serde_json::{Value, json};
use weft_testkit::{Cluster, run};

use super::{
    ACLS, DEFAULTS, datacenter, defaults, federation, names, ok, reachable, send, status, until, until_problem, weft,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuilt_primary_takes_its_place_and_a_copy_does_not() {
    let mut cluster = federation(2, ACLS).await;
    cluster.add(datacenter(&cluster, 3, "dc1", &format!("await_restore = true\n{ACLS}")));
    let [dc1, dc2, copy] = &mut cluster.servers[..] else { panic!("three servers") };
    let file = dc1.setup.data_dir.with_extension("snap").display().to_string();
    let accessor = ok(dc1, "PUT", "/v1/acl/token", &json!({"Description": "leaked"})).await["AccessorID"].clone();
    let token = format!("/v1/acl/token/{}", accessor.as_str().unwrap());
    ok(dc2, "PUT", "/v1/config", &defaults("saved", "http")).await;
    weft(dc1, &format!("snapshot save {file}")).await.unwrap();
    ok(dc2, "DELETE", &token, &Value::Null).await;
    let first = ok(dc1, "GET", "/v1/connect/ca/roots", &Value::Null).await["ActiveRootID"].clone();
    ok(dc1, "POST", "/v1/weft/rotation", &Value::Null).await;
    let later =
        until(dc2, "/v1/connect/ca/roots", |roots| roots["ActiveRootID"] != first).await["ActiveRootID"].clone();

    until(copy, "/v1/acl/token/self", Value::is_object).await;
    weft(copy, &format!("snapshot restore {file}")).await.unwrap();
    until_problem(copy, "still answers").await;
    copy.kill();

    dc1.kill();
    std::fs::remove_dir_all(&dc1.setup.data_dir).unwrap();
    dc1.restart();
    until(dc1, "/v1/connect/ca/roots", |roots| roots["Roots"][0].is_object()).await;
    until(dc1, "/v1/acl/token/self", Value::is_object).await;
    weft(dc1, &format!("snapshot restore {file}")).await.unwrap();
    assert!(weft(dc1, "history").await.unwrap().contains("service-defaults/saved"));
    ok(dc1, "PUT", "/v1/config", &defaults("then", "http")).await;
    until(dc2, DEFAULTS, |entries| names(entries) == ["saved", "then"]).await;
    let roots = until(dc2, "/v1/connect/ca/roots", |roots| ![&first, &later].contains(&&roots["ActiveRootID"])).await;
    assert!(roots["Roots"].as_array().unwrap().iter().any(|root| root["ID"] == later), "{roots}");

    until_problem(dc1, "weft operator revived").await;
    assert!(weft(dc1, "operator revived --delete").await.unwrap().contains("(leaked)"));
    assert_ne!(status(dc1, &token).await, 200);
    until(dc2, "/v1/weft/revived", |rows| *rows == json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_are_answered_with_their_fix() {
    let cluster = federation(2, "encrypt = \"pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=\"").await;
    let [dc1, dc2] = &cluster.servers[..] else { panic!("two servers") };
    weft(dc1, "datacenter promote dc2").await.unwrap();
    for (method, path, body, fix) in [
        ("POST", "federation/token", json!({"Datacenter": "dc1"}), "weft datacenter forget dc1"),
        ("POST", "federation/token", json!({"Datacenter": "dc2"}), "needs its own"),
        ("POST", "federation/promote?dc=dc9", Value::Null, "weft catalog datacenters"),
        ("POST", "federation/join", Value::Null, "weft datacenter promote"),
        ("GET", "impact/delete-peering/west", Value::Null, "weft peering list"),
    ] {
        let (status, text) = send(dc2, method, &format!("/v1/weft/{path}"), &body).await;
        assert!(status == 400 && text.contains(fix), "{path}: {status} {text}");
    }
    assert!(weft(dc2, "datacenter join --dry-run").await.unwrap_err().contains("with the primary dc2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secondary_learns_the_servers_of_a_primary_that_was_recovered_from_a_lagging_log() {
    let primary = "primary_datacenter = \"dc1\"";
    let mut cluster = Cluster::configured(3, primary);
    cluster.wait_formed().await;
    cluster.add(datacenter(&cluster, 9, "dc2", primary));
    let [survivor, lost, added] = [1, 2, 4].map(|number| format!("{}:8300", cluster.address(number)));
    until(&cluster.servers[3], "/v1/weft/datacenters", |all| all.to_string().contains(&lost)).await;
    until(&cluster.servers[0], "/v1/weft/datacenters", |all| reachable(all) == 1).await;

    // The secondary gets a description with an index that the survivor has not reached.
    cluster.servers[0].terminate().await;
    for _ in 0..100 {
        cluster.servers[1].put("/v1/kv/lost", "1").await;
    }
    cluster.add(cluster.setup(4));
    until(&cluster.servers[3], "/v1/weft/datacenters", |all| all.to_string().contains(&added)).await;

    for server in [1, 2, 4] {
        cluster.servers[server].kill();
    }
    let dir = cluster.servers[0].setup.data_dir.display().to_string();
    assert_eq!(run(&["operator", "raft", "recover", "--data-dir", &dir]).await.code, 0);
    cluster.servers[0].restart();

    let has_only_survivor = |all: &Value| all.to_string().contains(&survivor) && !all.to_string().contains(&lost);
    until(&cluster.servers[3], "/v1/weft/datacenters", has_only_survivor).await;
    cluster.servers[0].put("/v1/config", &defaults("since", "http").to_string()).await;
    until(&cluster.servers[3], DEFAULTS, |entries| names(entries) == ["since"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_copy_has_the_data_but_not_the_other_datacenters() {
    let mut cluster = federation(2, "").await;
    cluster.add(cluster.alone(3));
    let [dc1, _, copy] = &cluster.servers[..] else { panic!("three servers") };
    let file = dc1.setup.data_dir.with_extension("snap").display().to_string();
    ok(dc1, "PUT", "/v1/config", &defaults("saved", "http")).await;
    weft(dc1, &format!("snapshot save {file}")).await.unwrap();

    until(copy, "/v1/connect/ca/roots", |roots| roots["Roots"][0].is_object()).await;
    weft(copy, &format!("snapshot restore --isolated {file}")).await.unwrap();

    assert_eq!(names(&copy.get(DEFAULTS).await), ["saved"]);
    assert_eq!(copy.get("/v1/weft/datacenters").await["Others"], json!([]));
}
