//! The findings of `/v1/weft/lint`.

use serde_json::{Value, json};

use super::{NODES, lines, register, service, token_with, upstream, write};
use crate::access::{ROOT, as_root, start};

const FIELDS: [&str; 4] = ["Code", "Kind", "Name", "Message"];

#[tokio::test]
async fn each_mistake_is_found_once_and_can_be_silenced() {
    let (agent, client, _dir) = start().await;
    register(&client, &service("api", &json!([]))).await;
    register(&client, &service("web", &json!([upstream("api", 5000)]))).await;
    register(&client, &json!({"Name": "legacy"})).await;
    write(&client, &json!([{"Kind": "service-defaults", "Name": "api", "Protocol": "http"}])).await;
    let found = async |secret: &str| lines(&client.get(&format!("/v1/weft/lint?token={secret}")).await.json(), &FIELDS);
    assert_eq!(found(ROOT).await, [""; 0]);

    let as_tcp = json!({"DestinationName": "api", "LocalBindPort": 5000, "Config": {"protocol": "tcp", "retries": 3}});
    register(&client, &service("cron", &json!([as_tcp, upstream("legacy", 5001), upstream("dbb", 5002)]))).await;
    let permit = |action: &str, http: Value| json!({"Action": action, "HTTP": http});
    let permissions = [
        permit("allow", json!({"PathPrefix": "/a", "Methods": ["GET", "PUT"]})),
        permit("deny", json!({"PathExact": "/admin", "Methods": ["PUT"]})),
        permit("deny", json!({"PathExact": "/admin"})),
        permit("deny", json!({"PathPrefix": "/secret/*"})),
    ];
    let route = |http: Value| json!({"Match": {"HTTP": http}, "Destination": {"ServiceSubset": "v2"}});
    let routes = [
        route(json!({"PathPrefix": "/v2", "Header": [{"Name": "x-beta", "Present": true}]})),
        route(json!({"PathPrefix": "/v2"})),
        route(json!({"PathExact": "/v2/x"})),
        route(json!({"PathPrefix": "/"})),
    ];
    let entries = json!([
        {"Kind": "service-intentions", "Name": "api", "Sources": [
            {"Name": "web", "Permissions": permissions}, {"Name": "wbe", "Action": "deny"}]},
        {"Kind": "service-resolver", "Name": "api", "Subsets": {"v2": {"Filter": "Service.Meta.version == v2"}}},
        {"Kind": "service-router", "Name": "api", "Routes": routes},
        {"Kind": "service-defaults", "Name": "later", "Meta": {"weft-lint-ignore": "port-clash, unknown-service"}},
    ]);
    write(&client, &entries).await;
    let all = found(ROOT).await;
    let wanted = [
        "ignored-setting service cron upstream api of cron-sidecar-proxy: Config retries",
        "not-in-mesh service cron the upstream legacy has no sidecar",
        "port-clash service cron ",
        "protocol-mismatch service cron the upstream api uses tcp, but a sidecar of api uses http",
        "unknown-service service cron the upstream dbb is not registered",
        "port-clash service web ",
        "ignored-setting service-intentions api intention web => api: the * in PathPrefix",
        "shadowed-permission service-intentions api permission 0 of web matches the requests of permission 1 first",
        "unknown-service service-intentions api the source wbe is not registered",
        "empty-subset service-router api no instance of api is in the subset v2",
        "shadowed-route service-router api route api[1] matches the requests of route api[2] first",
    ];
    assert!(all.len() == wanted.len() && all.iter().zip(wanted).all(|(one, start)| one.starts_with(start)), "{all:#?}");

    let secret = token_with(&client, "cron", &format!("service_prefix \"cron\" {{ policy = \"read\" }} {NODES}")).await;
    assert_eq!(found(&secret).await, all[..1]);
    agent.shutdown().await;
}

#[tokio::test]
async fn entries_are_checked_together_without_being_written() {
    let (agent, client, _dir) = start().await;
    register(&client, &service("api", &json!([]))).await;
    write(&client, &json!([{"Kind": "service-defaults", "Name": "unrelated"}])).await;
    let router = json!({"Kind": "service-router", "Name": "api", "Routes": [{"Destination": {"Service": "apj"}}]});
    let http = json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}});
    let alone = as_root(&client, "POST", "/v1/weft/lint", &json!([router])).await;
    assert_eq!(lines(&alone, &["Severity", "Code", "Name"]), ["error refused api"]);
    let both = as_root(&client, "POST", "/v1/weft/lint", &json!([router, http])).await;
    assert_eq!(lines(&both, &FIELDS), ["unknown-service service-router api the target apj is not registered"]);
    let chain = as_root(&client, "GET", "/v1/discovery-chain/api", &Value::Null).await;
    assert_eq!(chain["Chain"]["Protocol"], "tcp");
    let defaults =
        |protocol| ["api", "apj"].map(|name| json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol}));
    write(&client, &json!([&defaults("http")[0], &defaults("http")[1], router])).await;
    let together = as_root(&client, "POST", "/v1/weft/lint", &json!(defaults("grpc"))).await;
    assert_eq!(
        lines(&together, &["Code", "Name"]),
        ["unknown-service apj"],
        "both protocols change in one transaction"
    );
    let path = format!("/v1/weft/lint?token={}", crate::access::ROOT);
    let invalid = client.call("POST", &path, r#"[{"Kind": "mesh"}, {"Kind": "mash"}]"#).await;
    assert!(invalid.status == 400 && invalid.body.starts_with("Config entry 1 is invalid"), "{}", invalid.body);
    agent.shutdown().await;
}
