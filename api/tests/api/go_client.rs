//! Request bodies as encoded by Go's `hashicorp/consul/api`, which includes fields that Consul ignores.

use crate::support;

use serde_json::json;

use support::Agent;

#[tokio::test]
async fn catalog_checks_are_accepted() {
    let agent = Agent::start().await;
    let definition = json!({
        "Interval": "10s", "Timeout": "5s", "DeregisterCriticalServiceAfter": "0s", "HTTP": "http://10.0.0.9:80", "Header": null,
        "Method": "", "Body": "", "TLSServerName": "", "TLSSkipVerify": false, "TCP": "", "TCPUseTLS": false, "UDP": "", "GRPC": "",
        "OSService": "", "GRPCUseTLS": false,
    });
    let check = json!({
        "Node": "ext", "CheckID": "c", "Name": "", "Status": "passing", "Notes": "", "Output": "", "ServiceID": "", "ServiceName": "",
        "ServiceTags": null, "Type": "", "ExposedPort": 0, "Definition": definition, "CreateIndex": 0, "ModifyIndex": 0,
    });
    let node = json!({
        "Node": "ext", "Address": "10.0.0.9", "Service": {"Service": "db", "ContentHash": "1", "Datacenter": "dc1", "PeerName": ""},
        "Checks": [check],
    });
    agent.done("/v1/catalog/register", node).await;
    agent.done("/v1/txn", json!([{"Check": {"Verb": "set", "Check": check}}])).await;
    assert_eq!(agent.get("/v1/health/node/ext").await.json()[0]["Definition"]["Interval"], "10s");

    // A request with a field that weft cannot store is refused, and the error names the field's path.
    let mut lost = json!({"Node": "ext", "Address": "10.0.0.9", "Check": check});
    lost["Check"]["Definition"]["OSService"] = json!("sshd");
    let refused = agent.put("/v1/catalog/register", lost).await;
    assert_eq!(refused.status, 400);
    assert!(refused.text.contains("Check.Definition.OSService"), "{}", refused.text);
}

#[tokio::test]
async fn gateways_and_routes_are_accepted_with_their_status() {
    let agent = Agent::start().await;
    let parents = json!([{"Kind": "api-gateway", "Name": "in", "SectionName": ""}]);
    for mut entry in [
        json!({"Kind": "api-gateway", "Name": "in", "Listeners": [{"Name": "l", "Port": 80, "Protocol": "tcp"}]}),
        json!({"Kind": "tcp-route", "Name": "r", "Parents": parents, "Services": [{"Name": "a"}]}),
    ] {
        entry["Status"] = json!({"Conditions": null});
        agent.done("/v1/config", entry).await;
    }
}
