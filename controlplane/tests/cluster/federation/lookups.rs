//! DNS names and prepared queries that lead to other datacenters.

use serde_json::{Value, json};
use weft_testkit::{Server, until_ok};

use super::{SECOND, federation, ok, until, weft};
use crate::secured::Datacenter;

/// The status of a DNS lookup, followed by the data of its answer records.
async fn dig(server: &Server, name: &str, kind: &str) -> String {
    let mut command = tokio::process::Command::new("dig");
    command.args([&format!("@{}", server.setup.address), "-p", "8600", "+tries=1", "+time=8", name, kind]);
    let output = command.args(["+noall", "+comments", "+answer"]).output().await.unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let status = text.split("status: ").nth(1).and_then(|rest| rest.split(',').next()).unwrap_or(&text);
    let records = text.lines().filter(|line| !line.is_empty() && !line.starts_with(';'));
    let data = records.map(|record| record.split_whitespace().skip(4).collect::<Vec<_>>().join(" "));
    std::iter::once(status.to_owned()).chain(data).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn names_and_queries_lead_to_other_datacenters() {
    let mut cluster = federation(2, "").await;
    let net = cluster.subnet();
    let hcl = &format!("primary_datacenter = \"dc1\"\ntranslate_wan_addrs = true\nadvertise_addr_wan = \"{net}.3\"");
    cluster.add(super::datacenter(&cluster, 3, "dc3", hcl));
    let [dc1, dc2, dc3] = &cluster.servers[..] else { panic!("three servers") };
    // The primary tells its secondaries of each other.
    until(dc3, "/v1/weft/datacenters", |overview| super::reachable(overview) == 2).await;
    until(dc1, "/v1/weft/datacenters", |overview| super::reachable(overview) == 2).await;
    let tagged = json!({ "wan": { "Address": "203.0.113.7", "Port": 443 } });
    let web = json!({ "Name": "web", "Address": "10.2.0.5", "Port": 80, "TaggedAddresses": tagged });
    ok(dc2, "PUT", "/v1/agent/service/register", &web).await;

    for (name, kind, wanted) in [
        ("web.service.dc2.consul", "A", "NOERROR 10.2.0.5"),
        ("web.service.dc2.dc.consul", "A", "NOERROR 10.2.0.5"),
        ("_web._tcp.service.DC2.consul", "SRV", "NOERROR 1 1 80 0a020005.addr.dc2.consul."),
        ("n2.node.dc2.consul", "A", &format!("NOERROR {net}.2")),
        ("web.service.consul", "A", "NXDOMAIN"),
        ("nobody.service.dc2.consul", "A", "NXDOMAIN"),
        ("web.service.dc9.consul", "A", "NXDOMAIN"),
    ] {
        assert_eq!(dig(dc1, name, kind).await, wanted, "{name}");
    }
    assert_eq!(dig(dc3, "web.service.dc2.consul", "SRV").await, "NOERROR 1 1 443 cb007107.addr.dc2.consul.");
    let translated = &dc3.get("/v1/health/service/web?dc=dc2").await[0]["Service"];
    assert_eq!([&translated["Address"], &translated["Port"]], [&json!("203.0.113.7"), &json!(443)]);

    let query = |name, failover: Value| json!({ "Name": name, "Service": { "Service": "web", "Failover": failover } });
    ok(dc1, "POST", "/v1/query", &query("listed", json!({ "Datacenters": ["nope", "dc3", "dc2"] }))).await;
    ok(dc1, "POST", "/v1/query", &query("nearest", json!({ "NearestN": 3 }))).await;
    let found = dc1.get("/v1/query/listed/execute").await;
    assert_eq!([&found["Datacenter"], &found["Failovers"]], [&json!("dc2"), &json!(2)]);
    assert_eq!(found["Nodes"][0]["Service"]["Address"], "10.2.0.5");
    assert_eq!(dig(dc1, "nearest.query.consul", "SRV").await, "NOERROR 1 1 80 0a020005.addr.dc2.consul.");
    assert_eq!(dig(dc3, "listed.query.dc1.consul", "A").await, "NOERROR 203.0.113.7");

    let place = json!({ "Node": "n1", "Coord": { "Vec": [0, 0, 0, 0, 0, 0, 0, 0], "Error": 1, "Height": 0.000_01 } });
    ok(dc1, "PUT", "/v1/coordinate/update", &place).await;
    let (estimate, _) =
        until_ok("a distance is known", 5 * SECOND, async || weft(dc1, "rtt --wan n1.dc1 n2.dc2").await).await;
    assert!(estimate.contains("using WAN coordinates"), "{estimate}");

    cluster.servers[1].kill();
    let dc1 = &cluster.servers[0];
    until(dc1, "/v1/catalog/datacenters", |names| *names == json!(["dc1", "dc3", "dc2"])).await;
    assert_eq!(dig(dc1, "web.service.dc2.consul", "A").await, "SERVFAIL");
    let found = dc1.get("/v1/query/listed/execute").await;
    assert_eq!([&found["Datacenter"], &found["Failovers"], &found["Nodes"]], [&json!("dc1"), &json!(2), &json!([])]);

    // A datacenter that is gone is removed everywhere by one command.
    weft(&cluster.servers[2], "datacenter forget dc2").await.unwrap();
    assert_eq!(cluster.servers[2].get("/v1/catalog/datacenters").await, json!(["dc3", "dc1"]));
    assert_eq!(dc1.get("/v1/catalog/datacenters").await, json!(["dc1", "dc3"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn machines_look_up_names_only_in_datacenters_that_have_machines() {
    let dc = Datacenter::start().await;
    let dc2 = dc.secondary(2).await;
    let machine = dc.join(dc.machine(3, "m1", &dc.token("m1").await, json!([]))).await;
    let web = json!({ "Name": "web", "Address": "10.2.0.5" });
    dc2.put(&format!("/v1/agent/service/register?token={}", dc.management), &web.to_string()).await;
    let query = json!({ "Name": "far", "Service": { "Service": "web", "Failover": { "Datacenters": ["dc2"] } } });
    ok(&dc.cluster.servers[0], "POST", &format!("/v1/query?token={}", dc.management), &query).await;

    let until_answers = async |name: &str, wanted: &str| {
        let look_up = async || {
            let answer = dig(&machine, name, "A").await;
            if answer == wanted { Ok(()) } else { Err(answer) }
        };
        until_ok(name, 5 * SECOND, look_up).await;
    };
    let names = ["web.service.dc2.consul", "far.query.consul"];

    until_answers("n1.node.consul", &format!("NOERROR {}", dc.cluster.address(1))).await;
    for name in names {
        assert_eq!(dig(&machine, name, "A").await, "NXDOMAIN", "{name}");
    }

    let _other = dc.join(dc.machine(4, "m2", &dc.token("m2 --datacenter dc2").await, json!([]))).await;
    for name in names {
        until_answers(name, "NOERROR 10.2.0.5").await;
    }
}
