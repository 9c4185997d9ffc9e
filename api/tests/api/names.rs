//! IDs, keys and names may contain any character. An escaped slash belongs to the name, and so does `//` in an ID or
//! key at the end of a path, because most clients send them unescaped.

use crate::support;

use serde_json::{Value, json};
use weft_model::Command;
use weft_model::feature::LEVEL;

use support::Agent;

const NAMES: [&str; 9] = [
    "http://10.0.0.1:21000/api",
    "a//b",
    "/dubbo/com.example.Api",
    "a%2Fb",
    "a b",
    "ключ/é",
    "%",
    "a+b&c?d#e",
    "a/../b",
];

/// Percent-encodes a name for an API path.
fn escaped(name: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let one = |byte| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    name.bytes().map(one).collect()
}

/// Calls every API endpoint that takes the ID of a service or a check.
async fn live(agent: &Agent, id: &str, path: &str) {
    agent.done("/v1/agent/service/register", json!({"ID": id, "Name": "web", "Port": 80})).await;
    let check = json!({"ID": id, "Name": "alive", "ServiceID": id, "TTL": "30s"});
    agent.done("/v1/agent/check/register", check).await;
    assert_eq!(agent.get(&format!("/v1/agent/service/{path}")).await.json()["ID"], id);
    for beat in ["pass", "warn", "fail", "pass"] {
        agent.done(&format!("/v1/agent/check/{beat}/{path}"), Value::Null).await;
    }
    agent.done(&format!("/v1/agent/check/update/{path}"), json!({"Status": "passing"})).await;
    let health = agent.get(&format!("/v1/agent/health/service/id/{path}")).await;
    assert_eq!((health.status, &health.json()["Service"]["ID"]), (200, &json!(id)), "{id}");
    agent.done(&format!("/v1/agent/service/maintenance/{path}?enable=true"), Value::Null).await;
    agent.done(&format!("/v1/agent/check/deregister/{path}"), Value::Null).await;
    agent.done(&format!("/v1/agent/service/deregister/{path}"), Value::Null).await;
    assert_eq!(agent.get("/v1/agent/services").await.json(), json!({}), "{id}");
    assert_eq!(agent.get("/v1/agent/checks").await.json(), json!({}), "{id}");
}

#[tokio::test]
async fn an_escaped_name_is_a_single_path_parameter() {
    let agent = Agent::start().await;
    for name in NAMES {
        let path = escaped(name);
        live(&agent, name, &path).await;

        let key = agent.send("PUT", &format!("/v1/kv/{path}"), &[], "value").await;
        assert_eq!((key.status, key.json()), (200, json!(true)), "{name}");
        assert_eq!(agent.get(&format!("/v1/kv/{path}")).await.json()[0]["Key"], name);
        assert_eq!(agent.get("/v1/kv/?keys").await.json(), json!([name]));
        agent.send("DELETE", &format!("/v1/kv/{path}"), &[], "").await;
        assert_eq!(agent.get("/v1/kv/?keys").await.json(), json!([]), "{name}");

        agent.done("/v1/agent/service/register", json!({"ID": "one", "Name": name})).await;
        for area in ["catalog/service", "health/service", "health/checks", "agent/health/service/name"] {
            let found = agent.get(&format!("/v1/{area}/{path}")).await;
            assert_eq!(found.status, 200, "{area} {name}: {}", found.text);
            let expected = usize::from(area != "health/checks");
            assert_eq!(found.json().as_array().unwrap().len(), expected, "{area} {name}");
        }
        agent.done("/v1/agent/service/deregister/one", Value::Null).await;

        let query = json!({"Name": name, "Session": session(&agent).await, "Service": {"Service": "consul"}});
        assert_eq!(agent.send("POST", "/v1/query", &[], &query.to_string()).await.status, 200, "{name}");
        let found = agent.get(&format!("/v1/query/{path}/execute")).await;
        assert_eq!((found.status, &found.json()["Service"]), (200, &json!("consul")), "{name}");
        assert_eq!(agent.put(&format!("/v1/event/fire/{path}"), Value::Null).await.json()["Name"], name);
    }
}

async fn session(agent: &Agent) -> Value {
    agent.put("/v1/session/create", json!({})).await.json()["ID"].clone()
}

/// Go's client and curl send IDs unescaped, so `//` in an ID must work without escapes.
#[tokio::test]
async fn ids_and_keys_may_contain_unescaped_double_slashes() {
    let agent = Agent::start().await;
    for name in ["http://10.0.0.1:21000/api", "a//b", "/dubbo/com.example.Api"] {
        live(&agent, name, name).await;
        assert_eq!(agent.send("PUT", &format!("/v1/kv/{name}"), &[], "value").await.json(), json!(true));
        assert_eq!(agent.get(&format!("/v1/kv/{name}")).await.json()[0]["Key"], name);
        assert_eq!(agent.send("DELETE", &format!("/v1/kv/{name}"), &[], "").await.json(), json!(true));
        assert_eq!(agent.get("/v1/kv/?keys").await.json(), json!([]), "{name}");
    }
}

/// Clients that send a redundant slash get the same result as with Consul, also in blocking queries.
#[tokio::test]
async fn a_read_that_finds_nothing_is_redirected_to_the_clean_path() {
    let agent = Agent::start().await;
    agent.send("PUT", "/v1/kv/config/app", &[], "value").await;
    for query in ["", "?index=1000&wait=5m", "?recurse"] {
        let moved = agent.get(&format!("/v1/kv/config//app{query}")).await;
        let target = moved.headers["location"].to_str().unwrap();
        assert_eq!((moved.status, target), (301, format!("/v1/kv/config/app{query}").as_str()));
    }
    let moved = agent.get("/v1/health//service/a%2Fb").await;
    assert_eq!((moved.status, moved.headers["location"].to_str().unwrap()), (301, "/v1/health/service/a%2Fb"));
}

#[tokio::test]
async fn unneeded_escapes_are_ignored() {
    let agent = Agent::start().await;
    agent.send("PUT", "/v1/%6Bv/%61", &[], "value").await;
    assert_eq!(agent.get("/v1/kv/a").await.json()[0]["Key"], "a");
    assert_eq!(agent.get("/v1/kv/x/%2E%2E/a").await.status, 301);
    assert_eq!(agent.get("/v1%2Fkv/a").await.status, 404);
}

#[tokio::test]
async fn a_body_for_another_partition_does_not_act_on_the_default_one() {
    let agent = Agent::start().await;
    for partition in ["blue", "default", ""] {
        for (path, body) in [
            (
                "/v1/connect/intentions/exact?source=a&destination=b",
                json!({"Action": "allow", "SourcePartition": partition}),
            ),
            ("/v1/catalog/register", json!({"Node": "n2", "Address": "127.0.0.2", "Partition": partition})),
            ("/v1/catalog/deregister", json!({"Node": "n2", "Partition": partition})),
            ("/v1/txn", json!([{"KV": {"Verb": "delete", "Key": "a", "Partition": partition}}])),
        ] {
            let answer = agent.put(path, body).await;
            let is_right =
                if partition == "blue" { answer.text.contains("the only partition") } else { answer.status == 200 };
            assert!(is_right, "{path} {partition}: {}", answer.text);
        }
    }
}

#[tokio::test]
async fn the_list_of_canaries_has_all_namespaces_unless_the_request_names_one() {
    let agent = Agent::start().await;
    agent.store.propose(Command::Level(LEVEL)).await.unwrap();
    let written =
        agent.put("/v1/config?ns=team", json!({"Kind": "canary", "Name": "cart", "From": "v1", "To": "v2"})).await;
    assert_eq!(written.status, 200, "{}", written.text);
    for (query, count) in [("", 1), ("?ns=*", 1), ("?ns=team", 1), ("?ns=default", 0)] {
        let listed = agent.get(&format!("/v1/weft/canaries{query}")).await.json();
        assert_eq!(listed.as_array().unwrap().len(), count, "{query}");
    }
}
