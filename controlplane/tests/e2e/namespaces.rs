//! Services with equal names in two namespaces.

use serde_json::{Value, json};
use weft_testkit::{Agent, Backend, BuiltInProxy, Http1, SECOND, Scratch, callee, caller, free_port, run, until_ok};

async fn answers(port: u16, wanted: &str) {
    until_ok(wanted, SECOND, async || {
        let reply = Http1::to(port).get("/").await?;
        let found = reply.header("x-weft-rule").map_or_else(|| reply.text(), str::to_owned);
        if found.starts_with(wanted) { Ok(()) } else { Err(format!("{reply:?}")) }
    })
    .await;
}

async fn namespaces_are_apart(own: BuiltInProxy) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    agent
        .write_config(&json!({"Kind": "proxy-defaults", "Config": {"protocol": "http", "report_interval_ms": 1000}}))
        .await;
    let mut running = Vec::new();
    let ports = [free_port(), free_port()];
    for namespace in ["team-a", "team-b"] {
        let backend = Backend::http(namespace).await;
        let service =
            json!({"Name": "orders", "Port": backend.port, "Connect": {"SidecarService": {"Port": free_port()}}});
        agent.put(&format!("/v1/agent/service/register?ns={namespace}"), &service).await;
        running.push((backend, own.sidecar_for(&scratch, &agent, &format!("{namespace}/orders")).await));
    }
    let upstreams = json!([
        {"DestinationName": "orders", "LocalBindPort": ports[0]},
        {"DestinationName": "orders", "DestinationNamespace": "team-b", "LocalBindPort": ports[1]},
    ]);
    agent.put("/v1/agent/service/register?ns=team-a", &caller("web", free_port(), &upstreams)).await;
    let _web = own.sidecar_for(&scratch, &agent, "team-a/web").await;
    answers(ports[0], "team-a GET").await;
    answers(ports[1], "team-b GET").await;
    until_ok("each namespace has its figures", 10 * SECOND, async || {
        let edges = agent.get("/v1/weft/edges?ns=team-a&from=web").await;
        let called: Value = edges["Edges"].as_array().unwrap().iter().map(|edge| edge["To"].clone()).collect();
        if called == json!(["team-a/orders", "team-b/orders"]) { Ok(()) } else { Err(edges.to_string()) }
    })
    .await;

    let of_b =
        |sources| json!({"Kind": "service-intentions", "Namespace": "team-b", "Name": "orders", "Sources": sources});
    let sources = json!([{"Name": "web", "Action": "allow"}, {"Name": "*", "Namespace": "team-a", "Action": "deny"}]);
    agent.put("/v1/config?enforced=30s", &of_b(sources)).await;
    answers(ports[1], "team-a/*~team-b/orders@").await;
    answers(ports[0], "team-a GET").await;
    agent.intend("*", "*", "deny").await;
    answers(ports[0], "*/*~*/*@").await;
    agent.intend("team-a/*", "team-a/*", "allow").await;
    answers(ports[0], "team-a GET").await;
}

#[tokio::test]
async fn envoy_keeps_namespaces_apart() {
    namespaces_are_apart(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_keeps_namespaces_apart() {
    namespaces_are_apart(BuiltInProxy::Both).await;
}

#[tokio::test]
async fn an_isolated_proxy_knows_other_namespaces_only_while_it_may_call_them() {
    for own in [BuiltInProxy::Neither, BuiltInProxy::Both] {
        let scratch = Scratch::new();
        let backend = Backend::http("db").await;
        let public = free_port();
        let agent = Agent::dev(&scratch).await;
        agent.put("/v1/agent/service/register?ns=b", &callee("db", "db", backend.port, public)).await;
        let routes = json!([{"Match": {"HTTP": {"PathExact": "/private"}}, "Respond": {"Status": 418}}]);
        let splits = json!([{"Weight": 100, "Service": "b/db"}]);
        let to_db = json!([{"Match": {"HTTP": {"PathExact": "/"}}, "Destination": {"Service": "b/db"}}]);
        for entry in [
            json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}}),
            json!({"Kind": "service-router", "Name": "b/db", "Routes": routes}),
            json!({"Kind": "service-splitter", "Name": "a/split", "Splits": splits}),
            json!({"Kind": "service-router", "Name": "a/routed", "Routes": to_db}),
            json!({"Kind": "service-resolver", "Name": "a/raw", "Redirect": {"Service": "b/db"}}),
            json!({"Kind": "service-resolver", "Name": "a/spare", "Failover": {"*": {"Service": "b/db"}}}),
        ] {
            agent.write_config(&entry).await;
        }
        let ports = ["b/db", "split", "routed", "raw", "spare"].map(|name| (name, free_port()));
        let mut upstreams = json!(ports.map(|(name, port)| json!({"DestinationName": name, "LocalBindPort": port})));
        upstreams[3]["Config"] = json!({"protocol": "tcp"});
        let mut web = caller("web", free_port(), &upstreams);
        web["Connect"]["SidecarService"]["Meta"] = json!({"weft-isolated": "true"});
        agent.put("/v1/agent/service/register?ns=a", &web).await;
        let _proxies =
            tokio::join!(own.sidecar_for(&scratch, &agent, "b/db"), own.sidecar_for(&scratch, &agent, "a/web"));

        for allows in [false, true, false] {
            let action = json!({"Action": if allows { "allow" } else { "deny" }});
            agent.put("/v1/connect/intentions/exact?source=a/web&destination=b/db&enforced=30s", &action).await;
            for (_, port) in &ports[..if allows { 5 } else { 3 }] {
                answers(*port, if allows { "db GET" } else { "a/web~b/db@" }).await;
            }
            until_ok("the proxy has the route and the address only if it may call", SECOND, async || {
                let shown = run(&["proxy", "config", "a/web", "--full", "--http-addr", &agent.address()]).await;
                let found = ["/private", &format!("\"port_value\": {public}")].map(|it| shown.stdout.contains(it));
                if shown.code == 0 && found == [allows; 2] { Ok(()) } else { Err(shown.stdout + &shown.stderr) }
            })
            .await;
        }
    }
}

async fn explanations_follow_the_failovers_of_an_isolated_proxy(own: BuiltInProxy) {
    let scratch = Scratch::new();
    let backend = Backend::http("open").await;
    let agent = Agent::dev(&scratch).await;
    let passing = json!({"SidecarService": {"Port": free_port(), "Check": {"TTL": "1h", "Status": "passing"}}});
    agent.register(&json!({"Name": "open", "Port": backend.port, "Connect": passing})).await;
    let passing = json!({"SidecarService": {"Port": free_port(), "Check": {"TTL": "1h", "Status": "passing"}}});
    agent.register(&json!({"Name": "db", "Namespace": "b", "Port": 1, "Connect": passing})).await;
    agent.register(&json!({"Name": "down", "Namespace": "b", "Port": 1, "Connect": {"SidecarService": {}}})).await;
    let db = json!({"Service": "db", "Namespace": "b"});
    let open = json!({"Service": "open", "Namespace": "default"});
    let answered = json!([{"Match": {"HTTP": {"PathExact": "/"}}, "Respond": {"Status": 200}}]);
    for entry in [
        json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}}),
        json!({"Kind": "service-intentions", "Name": "b/*", "Sources": [{"Name": "default/web", "Action": "deny"}]}),
        json!({"Kind": "service-resolver", "Name": "skips", "Failover": {"*": {"Targets": [db, open]}}}),
        json!({"Kind": "service-resolver", "Name": "ends", "Failover": {"*": {"Targets": [db]}}}),
        json!({"Kind": "service-resolver", "Name": "b/down", "Failover": {"*": {"Targets": [open]}}}),
        json!({"Kind": "service-resolver", "Name": "raw", "Failover": {"*": {"Targets": [db, open]}}}),
        json!({"Kind": "service-resolver", "Name": "b/raw", "Failover": {"*": {"Targets": [open]}}}),
        json!({"Kind": "service-router", "Name": "b/db", "Routes": answered}),
    ] {
        agent.write_config(&entry).await;
    }
    let cases = [
        ("skips", Some(200), "allow"),
        ("ends", Some(503), "deny"),
        ("b/down", Some(403), "deny"),
        ("b/db", Some(403), "answers 403"),
        ("raw", Some(200), "allow"),
        ("b/raw", None, "deny"),
    ]
    .map(|case| (case, free_port()));
    let upstreams = cases.map(|((name, ..), port)| {
        let config = if name.ends_with("raw") { json!({"protocol": "tcp"}) } else { json!({}) };
        json!({"DestinationName": name, "LocalBindPort": port, "Config": config})
    });
    let mut web = caller("web", free_port(), &json!(upstreams));
    web["Connect"]["SidecarService"]["Meta"] = json!({"weft-isolated": "true"});
    agent.register(&web).await;
    let _proxies = tokio::join!(
        BuiltInProxy::Both.sidecar_for(&scratch, &agent, "open"),
        own.sidecar_for(&scratch, &agent, "web")
    );
    let explained = async |to| agent.get(&format!("/v1/weft/explain?from=web&to={to}&method=GET&path=/")).await;
    let in_topology = async || {
        let topology = agent.get("/v1/weft/topology").await;
        let mut calls = topology["Calls"].as_array().unwrap().iter();
        calls.find(|call| call["From"] == "web" && call["To"] == "skips").unwrap()["Decision"].clone()
    };
    for ((to, status, told), port) in cases {
        until_ok(to, SECOND, async || {
            let reply = Http1::to(port).get("/").await;
            if reply.as_ref().ok().map(|reply| reply.status) == status { Ok(()) } else { Err(format!("{reply:?}")) }
        })
        .await;
        let found = explained(to).await;
        let result = found["Decision"]["Action"].as_str().or(found["Fails"].as_str());
        assert!(result.is_some_and(|result| result.contains(told)), "{to}: {found}");
        let diagnosis = agent.get(&format!("/v1/weft/troubleshoot?from=web&to={to}&method=GET&path=/&wait=0s")).await;
        let is_allowed = diagnosis["Steps"].to_string().contains("web may call open");
        assert_eq!((is_allowed, diagnosis["Verdict"] != "fails"), (told == "allow", told == "allow"), "{diagnosis}");
    }
    assert_eq!(in_topology().await, "allow");
    let proofs = agent.get("/v1/weft/prove?from=web&to=b/db&assert=always&path-exact=/").await;
    assert!(proofs["Proofs"][0]["Result"] == "unknown" && proofs.to_string().contains("isolated proxy"), "{proofs}");

    // A second proxy of the caller is not isolated.
    let config = json!({"protocol": "http", "namespace_isolation": false});
    agent.write_config(&json!({"Kind": "proxy-defaults", "Config": config})).await;
    let mut second = caller("web", free_port(), &json!([]));
    second["ID"] = json!("web-2");
    agent.register(&second).await;
    for to in ["skips", "b/down", "b/db"] {
        let found = explained(to).await;
        assert!(found["Decision"].is_null() && found["Fails"].is_null(), "{to}: {found}");
        assert!(found.to_string().contains("only some proxies of web are isolated"), "{to}: {found}");
    }
    assert_eq!(explained("ends").await["Decision"]["Action"], "deny");
    assert_ne!(in_topology().await, "allow");
}

#[tokio::test]
async fn explanations_follow_an_isolated_envoy() {
    explanations_follow_the_failovers_of_an_isolated_proxy(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn explanations_follow_an_isolated_built_in_proxy() {
    explanations_follow_the_failovers_of_an_isolated_proxy(BuiltInProxy::Both).await;
}

#[tokio::test]
async fn consuls_clients_read_back_what_they_wrote() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    for (name, namespace) in [("orders", "a"), ("orders", ""), ("old/name", "")] {
        agent.register(&json!({"Name": name, "Namespace": namespace, "Check": {"TTL": "1m"}})).await;
    }
    agent.put("/v1/agent/check/pass/service:orders?ns=a", &Value::Null).await;
    assert_eq!(agent.get("/v1/health/service/orders?passing").await, json!([]));
    let found = &agent.get("/v1/health/service/orders?passing&ns=a&filter=Service.ID==orders").await[0]["Service"];
    assert_eq!([&found["ID"], &found["Service"], &found["Namespace"]], ["orders", "orders", "a"]);
    assert_eq!(agent.get("/v1/catalog/services?ns=a").await, json!({"orders": []}));
    assert_eq!(agent.get("/v1/catalog/services").await, json!({"consul": [], "orders": [], "old/name": []}));
    for clashing in
        [json!({"Name": "a/other"}), json!({"Name": "web", "Namespace": "old"}), json!({"Name": "x", "Namespace": "A"})]
    {
        let refusal = agent.send("PUT", "/v1/agent/service/register", clashing.to_string()).await;
        assert!(refusal.text().contains("Namespace"), "{refusal:?}");
    }

    let targets = json!([{"Service": "spare"}, {"Namespace": "default"}, {"Service": "b/orders"}]);
    let resolver = json!({"Kind": "service-resolver", "Name": "orders", "Failover": {"*": {"Targets": targets}}});
    agent.put("/v1/config?ns=a", &resolver).await;
    let targets = [("spare", "a"), ("orders", "default"), ("orders", "b")]
        .map(|(name, of)| json!({"Service": name, "Namespace": of}));
    for _ in 0..2 {
        let read = agent.get("/v1/config/service-resolver/orders?ns=a").await;
        assert_eq!(read["Failover"]["*"]["Targets"], json!(targets));
        agent.write_config(&read).await;
    }
    assert_eq!(agent.get("/v1/config/service-resolver").await, json!([]));
}

#[tokio::test]
async fn commands_take_the_full_names_of_default() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    for (id, name) in [("shop", "shop"), ("cart", "cart"), ("default/cart", "literal")] {
        agent.register(&callee(name, id, 8080, free_port())).await;
    }
    agent.put("/v1/agent/service/register?ns=red", &callee("shop", "shop", 8081, free_port())).await;
    agent.register(&json!({"Kind": "ingress-gateway", "Name": "edge", "Port": free_port()})).await;
    agent.write_config(&json!({"Kind": "service-defaults", "Name": "shop", "Protocol": "http"})).await;
    let address = agent.address();
    for (command, wanted) in [
        ("connect envoy --bootstrap --sidecar-for default/shop", r#""shop-sidecar-proxy""#),
        ("connect envoy --bootstrap --sidecar-for default/shop --namespace red", r#""shop-sidecar-proxy""#),
        ("connect envoy --bootstrap --sidecar-for red/shop --namespace blue", r#""red/shop-sidecar-proxy""#),
        ("connect envoy --bootstrap --proxy-id default/shop-sidecar-proxy", r#""shop-sidecar-proxy""#),
        ("connect envoy --bootstrap --sidecar-for default/cart", r#""default/cart-sidecar-proxy""#),
        ("connect envoy --bootstrap --gateway ingress --service default/edge --namespace red", r#""edge""#),
        ("config read --kind service-defaults --name default/shop", "http"),
        ("watch --type service --service default/shop", "8080"),
        ("maint --enable --service default/shop", "enabled"),
        ("services deregister --id default/shop --namespace red", "Deregistered"),
    ] {
        let done = run(&Vec::from_iter(command.split(' ').chain(["--http-addr", &address]))).await;
        assert!(done.code == 0 && done.stdout.contains(wanted), "{command}: {}{}", done.stdout, done.stderr);
    }
    assert_eq!(agent.get("/v1/catalog/service/shop").await, json!([]));
    assert_eq!(agent.get("/v1/catalog/service/shop?ns=red").await[0]["ServicePort"], 8081);
}

#[tokio::test]
async fn a_write_like_terraforms_is_read_back_as_it_was_spelled() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let targets = json!([
        {"Service": "a"},
        {"Service": "b", "Namespace": "default", "Partition": "default"},
        {"Service": "c", "Namespace": "red"},
        {"Namespace": "blue"},
    ]);
    for own in ["default", "red"] {
        let failover = json!({"*": {"Targets": targets}});
        let entry = json!({"Kind": "service-resolver", "Name": "web", "Namespace": own, "Failover": failover});
        agent.put(&format!("/v1/config?ns={own}"), &entry).await;
        let read = agent.get(&format!("/v1/config/service-resolver/web?ns={own}")).await;
        assert_eq!([&read["Namespace"], &read["Failover"], &read["Meta"]], [&json!(own), &failover, &Value::Null]);
    }
    assert_eq!(agent.get("/v1/config/service-resolver/web").await.get("Namespace"), None);
    assert_eq!(agent.get("/v1/catalog/service/consul?ns=default").await[0]["Namespace"], "default");
    assert_eq!(agent.get("/v1/namespaces").await, json!([{"Name": "default"}, {"Name": "red"}]));
}

#[tokio::test]
async fn a_write_for_all_namespaces_reaches_no_entry_of_default() {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let entry = json!({"Kind": "service-defaults", "Name": "shop"});
    assert_eq!(agent.send("PUT", "/v1/config?ns=*", entry.to_string()).await.status, 400);
    agent.write_config(&entry).await;
    assert_eq!(agent.send("DELETE", "/v1/config/service-defaults/shop?ns=*", "").await.status, 400);
    assert_eq!(agent.get("/v1/config/service-defaults/shop").await["Name"], "shop");
}

#[tokio::test]
async fn with_consul_compatibility_defaults_are_read_as_in_consul() {
    for is_consul in [false, true] {
        let scratch = Scratch::new();
        let settings =
            format!("consul_compatibility = {is_consul} connect {{ ca_config {{ leaf_cert_ttl = \"24h\" }} }}");
        let agent = Agent::dev_with(&scratch, &["--hcl", &settings]).await;
        let upstreams = json!([
            {"DestinationName": "a", "LocalBindPort": 1},
            {"DestinationName": "b", "LocalBindPort": 2, "DestinationType": "service"},
        ]);
        let proxy = json!({"DestinationServiceName": "web", "Upstreams": upstreams});
        let service = |name| json!({"Kind": "connect-proxy", "Service": name, "Port": 80, "Proxy": proxy});
        agent
            .put("/v1/catalog/register", &json!({"Node": "ext", "Address": "127.0.0.9", "Service": service("p")}))
            .await;
        agent.put("/v1/txn", &json!([{"Service": {"Verb": "set", "Node": "ext", "Service": service("q")}}])).await;
        for name in ["p", "q"] {
            let read = &agent.get(&format!("/v1/catalog/service/{name}")).await[0]["ServiceProxy"]["Upstreams"];
            let types = [0, 1].map(|at| read[at]["DestinationType"].as_str());
            assert_eq!(types, [(!is_consul).then_some("service"), Some("service")], "{name}");
        }

        let config = async || agent.get("/v1/connect/ca/configuration").await["Config"].take();
        let partial = json!({"LeafCertTTL": "24h"});
        let whole = json!({"LeafCertTTL": "24h", "IntermediateCertTTL": "8760h", "RootCertTTL": "87600h"});
        assert_eq!(config().await, if is_consul { whole } else { partial.clone() });
        // Terraform replaces a configuration that it does not read back.
        agent.put("/v1/connect/ca/configuration", &json!({"Provider": "consul", "Config": partial})).await;
        assert_eq!(config().await, partial);
    }
}

#[tokio::test]
async fn a_gateway_of_default_lists_a_service_with_its_namespace() {
    let scratch = Scratch::new();
    let agent = Agent::dev_with(&scratch, &[]).await;
    let listener = json!({"Port": 8080, "Protocol": "tcp", "Services": [{"Name": "web", "Namespace": "red"}]});
    agent.put("/v1/config", &json!({"Kind": "ingress-gateway", "Name": "front", "Listeners": [listener]})).await;
    let service =
        async |query| agent.get(&format!("/v1/catalog/gateway-services/front{query}")).await[0]["Service"].take();
    assert_eq!(service("?ns=default").await, json!({"Name": "web", "Namespace": "red"}));
    assert_eq!(service("").await, json!({"Name": "red/web"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_of_default_takes_no_name_of_a_namespace() {
    let scratch = Scratch::new();
    let acl =
        r#"acl { enabled = true, default_policy = "deny", tokens { initial_management = "root", default = "root" } }"#;
    let agent = Agent::dev_with(&scratch, &["--hcl", acl]).await;
    agent.put("/v1/acl/policy", &json!({"Name": "old", "Rules": r#"service_prefix "" { policy = "write" }"#})).await;
    let token = agent.send("PUT", "/v1/acl/token", json!({"Policies": [{"Name": "old"}]}).to_string()).await.json();
    let path = format!("/v1/agent/service/register?token={}", token["SecretID"].as_str().unwrap());
    let status = async |service: Value| agent.send("PUT", &path, service.to_string()).await.status;
    assert_eq!(status(json!({"Name": "old/name"})).await, 200);
    agent.register(&json!({"Name": "db", "Namespace": "a"})).await;
    for (service, expected) in [
        (json!({"Name": "old/other"}), 200),
        (json!({"Name": "old/edge", "Kind": "terminating-gateway"}), 403),
        (json!({"Name": "web", "Namespace": "a"}), 403),
        (json!({"Name": "b/db"}), 403),
        (json!({"Name": "mine", "ID": "a/web"}), 403),
    ] {
        assert_eq!(status(service.clone()).await, expected, "{service}");
    }
}
