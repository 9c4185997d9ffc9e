//! A trial refuses nothing, and counts exactly the requests that the committed intentions then refuse or allow.

use serde_json::{Value, json};
use weft_testkit::{
    Agent, Backend, BackgroundCalls, BuiltInProxy, Http1, Mesh, Plan, Protocol, SECOND, Sidecar, caller, free_port,
    run, tcp, until, until_ok,
};

/// The method, the path, the tenant and the number of the requests.
const TRAFFIC: [(&str, &str, &str, usize); 5] = [
    ("GET", "/orders", "blue", 20),
    ("GET", "/orders", "red", 3),
    ("GET", "/export?secret", "blue", 7),
    ("POST", "/orders", "blue", 5),
    ("POST", "/orders", "red", 2),
];

fn intentions(permissions: &Value) -> Value {
    json!({"Kind": "service-intentions", "Name": "api", "Sources": [{"Name": "web", "Permissions": permissions}]})
}

fn candidate() -> Value {
    intentions(&json!([
        {"Action": "deny", "HTTP": {"Header": [{"Name": "x-tenant", "Exact": "red"}]}},
        {"Action": "allow", "HTTP": {"PathPrefix": "/orders"}},
    ]))
}

/// Sends the traffic, and returns for each request whether it was refused.
async fn refused(mesh: &Mesh) -> Vec<bool> {
    let mut client = Http1::to(mesh.upstream);
    let mut refused = Vec::new();
    for (method, path, tenant, count) in TRAFFIC {
        for _ in 0..count {
            let status = client.send(method, path, &[("x-tenant", tenant)]).await.unwrap().status;
            assert!([200, 403].contains(&status), "{status}");
            refused.push(status == 403);
        }
    }
    refused
}

async fn until_in_force(agent: &Agent, index: &Value) {
    until("the change is in force", 10 * SECOND, async || {
        let proxies = agent.get(&format!("/v1/weft/proxies?all&index={index}")).await;
        proxies["InForce"] == proxies["Total"]
    })
    .await;
}

async fn write(agent: &Agent, entry: &Value) {
    agent.write_config(entry).await;
    until_in_force(agent, &agent.get("/v1/config/service-intentions/api").await["ModifyIndex"]).await;
}

async fn the_count_equals_the_later_refusals(own: BuiltInProxy) -> Mesh {
    let mesh = Plan::of(Protocol::Http).denying().with_built_in(own).start().await;
    let agent = &mesh.agent;
    // With a header in both versions, the commit does not replace Envoy's listener.
    let reads = json!({"Methods": ["GET"], "Header": [{"Name": "x-tenant", "Present": true}]});
    write(agent, &intentions(&json!([{"Action": "allow", "HTTP": reads}]))).await;
    let before = refused(&mesh).await;

    let transaction = json!([{"Config": {"Verb": "set", "Entry": candidate()}}]).to_string();
    let started = agent.send("PUT", "/v1/txn?trial=1h", transaction.clone()).await.json();
    let path = format!("/v1/weft/trial/{}", started["ID"]);
    let second = agent.send("PUT", "/v1/txn?trial=1h", transaction).await;
    assert!(second.text().contains("is still running"), "{}", second.text());
    until_in_force(agent, &started["ID"]).await;
    until("the sidecar reports", 10 * SECOND, async || agent.get(&path).await["Reporting"] == 1).await;
    assert_eq!(refused(&mesh).await, before, "a trial changes no decision");
    let (report, _) = until_ok("all requests are counted", 10 * SECOND, async || {
        let report = agent.get(&path).await;
        if report["Requests"] == before.len() { Ok(report) } else { Err(report.to_string()) }
    })
    .await;
    assert_eq!(report["Pairs"][0]["Examples"], json!(["GET /orders", "GET /export"]));
    for (budget, result) in [
        ("max-refused=9&min-requests=1", "exceeded"),
        ("max-refused=10&min-requests=37", "passed"),
        ("max-refused=10&min-requests=38", "unknown"),
        ("max-refused=27%25&per-pair&min-requests=1", "exceeded"),
        ("max-refused=28%25&min-requests=1", "passed"),
    ] {
        assert_eq!(agent.get(&format!("{path}?{budget}")).await["Result"], result, "{budget}");
    }

    write(agent, &candidate()).await;
    let outdated = agent.get(&format!("{path}?max-refused=10&min-requests=1")).await;
    assert_eq!(outdated["Reasons"], json!(["the policy of its services has changed during the trial"]));
    agent.delete(&path).await;
    let after = refused(&mesh).await;
    let count = |change| before.iter().zip(&after).filter(|(was, is)| (**was, **is) == change).count();
    assert_eq!(json!([report["Refused"], report["Allowed"]]), json!([count((false, true)), count((true, false))]));
    assert_eq!(json!([report["Refused"], report["Allowed"]]), json!([10, 5]));
    mesh
}

#[tokio::test]
async fn envoy_counts_the_later_refusals() {
    the_count_equals_the_later_refusals(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn the_built_in_proxy_counts_the_later_refusals_and_apply_keeps_the_budget() {
    let mesh = the_count_equals_the_later_refusals(BuiltInProxy::Both).await;
    let file = mesh.scratch.path().join("api.json");
    std::fs::write(&file, intentions(&json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}}])).to_string()).unwrap();
    let file = file.to_str().unwrap();
    let address = mesh.agent.address();
    for (needed, code, permissions) in [("1", 2, 2), ("0", 0, 1)] {
        let applied =
            run(&["apply", "-f", file, "--trial=1s", "--min-requests", needed, "--http-addr", &address]).await;
        assert_eq!(applied.code, code, "{}{}", applied.stdout, applied.stderr);
        let stored = mesh.agent.get("/v1/config/service-intentions/api").await;
        assert_eq!(stored["Sources"][0]["Permissions"].as_array().unwrap().len(), permissions);
    }
}

#[tokio::test]
async fn the_connections_of_the_past_count_for_a_tcp_service() {
    let mesh = Plan::of(Protocol::Tcp).denying().with_built_in(BuiltInProxy::Both).start().await;
    let entry = json!({"Kind": "service-intentions", "Name": "api", "Sources": [{"Name": "cron", "Action": "allow"}]});
    let transaction = json!([{"Config": {"Verb": "set", "Entry": entry}}]).to_string();
    let id = &mesh.agent.send("PUT", "/v1/txn?trial=1h", transaction).await.json()["ID"];
    mesh.call().await.unwrap();
    until_ok("the connections of web exceed the budget", 30 * SECOND, async || {
        let report = mesh.agent.get(&format!("/v1/weft/trial/{id}")).await;
        let found = json!([report["Result"], report["Pairs"][0]["From"], report["Pairs"][0]["Protocol"]]);
        if found == json!(["exceeded", "web", "tcp"]) { Ok(()) } else { Err(report.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn tcp_ports_silent_services_and_routes_are_not_passed() {
    let mesh = Plan::of(Protocol::Http).denying().with_built_in(BuiltInProxy::Both).start().await;
    let agent = &mesh.agent;
    let raw = Backend::tcp("db").await;
    let local = free_port();
    let defaults =
        json!({"Kind": "service-defaults", "Name": "store", "Protocol": "http", "PortProtocols": {"db": "tcp"}});
    agent.write_config(&defaults).await;
    let ports =
        json!([{"Name": "http", "Port": mesh.api.backend.port, "Default": true}, {"Name": "db", "Port": raw.port}]);
    let sidecar = json!({"Port": free_port(), "Ports": [{"Name": "db", "Port": free_port()}]});
    agent.register(&json!({"Name": "store", "Ports": ports, "Connect": {"SidecarService": sidecar}})).await;
    let upstreams = json!([{"DestinationName": "store", "DestinationPort": "db", "LocalBindPort": local}]);
    agent.register(&caller("cron", free_port(), &upstreams)).await;
    agent.intend("cron", "store", "allow").await;
    let _sidecars =
        futures::future::join_all(["store", "cron"].map(|id| Sidecar::built_in_sidecar_for(&mesh.scratch, agent, id)))
            .await;

    let set = |entry: Value| json!({"Config": {"Verb": "set", "Entry": entry}});
    let closed = json!({"Kind": "service-intentions", "Name": "store", "Sources": [{"Name": "*", "Action": "deny"}]});
    let transaction = json!([set(closed), set(intentions(&json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}}])))]);
    let path =
        format!("/v1/weft/trial/{}", agent.send("PUT", "/v1/txn?trial=1h", transaction.to_string()).await.json()["ID"]);
    let (report, _) = until_ok("a request to api is judged", 10 * SECOND, async || {
        mesh.call().await?;
        let report = agent.get(&format!("{path}?min-requests=1")).await;
        if report["Requests"] != 0 && report["Reporting"] == 2 { Ok(report) } else { Err(report.to_string()) }
    })
    .await;
    for reason in ["no request to store was judged", "no proxy has reported a connection to a TCP port of store"] {
        assert!(report["Result"] == "unknown" && report["Reasons"].to_string().contains(reason), "{report}");
    }
    until_ok("cron connects", 10 * SECOND, async || tcp(local).await).await;
    until_ok("the connections of cron exceed the budget", 30 * SECOND, async || {
        let report = agent.get(&format!("{path}?min-requests=0")).await;
        let found = json!([report["Result"], report["Pairs"][0]["From"], report["Pairs"][0]["Protocol"]]);
        if found == json!(["exceeded", "cron", "tcp"]) { Ok(()) } else { Err(report.to_string()) }
    })
    .await;
    agent.delete(&path).await;

    let file = mesh.scratch.path().join("redirect.json");
    let address = agent.address();
    let redirect = json!({"Kind": "service-resolver", "Name": "api", "Redirect": {"Service": "store"}});
    std::fs::write(&file, redirect.to_string()).unwrap();
    let expect = async |command: &str, code: i32, text: &str| {
        let command = command.replace("FILE", file.to_str().unwrap());
        let shown = run(&command.split(' ').chain(["--http-addr", &address]).collect::<Vec<_>>()).await;
        let output = shown.stdout + &shown.stderr;
        assert!(shown.code == code && output.contains(text), "{command}: {}\n{output}", shown.code);
    };
    expect("apply -f FILE --dry-run", 0, "Access: web -> api, routed to store   was: everything   is: nothing").await;
    expect("apply -f FILE --trial 1s", 2, "not known: a trial cannot judge the new routes of web for api").await;
    expect("lint FILE", 2, "[refused-route] service-resolver api: web calls api and is sent to store").await;
    let always = json!([{"From": "web", "To": "api"}]);
    let never = json!([{"From": "wbe", "To": "api"}]);
    agent.write_config(&json!({"Kind": "invariant", "Name": "shop", "Always": always, "Never": never})).await;
    expect("prove", 0, "service wbe: is not registered").await;
    expect("lint FILE", 2, "error [broken-invariant] invariant shop").await;
    expect("config write FILE", 1, "web -> api (to store): GET /, refused by the default policy").await;
    expect("config write --override shop --note canary FILE", 0, "").await;
    expect("explain web api", 2, "routed    to store in revision").await;
    expect("explain web api", 2, "before    allowed by intention web => api").await;
    for fix in ["config patch --kind service-intentions --name store", r#"{"Name":"web","Action":"allow"}"#] {
        expect("troubleshoot proxy --proxy-id web --upstream api", 2, fix).await;
    }
}

async fn the_switch_passes_only_with_the_suggested_intentions(protocol: Protocol, own: BuiltInProxy) {
    let mesh = Plan::of(protocol).with_built_in(own).start().await;
    let address = mesh.agent.address();
    let weft = async |command: &str| run(&Vec::from_iter(command.split(' ').chain(["--http-addr", &address]))).await;
    let switch = "operator policy set-default deny --trial 1s --min-requests 1 --wait";
    mesh.agent.intend("guest", "api", "deny").await;
    let calls = if matches!(protocol, Protocol::Tcp) {
        BackgroundCalls::tcp(mesh.upstream)
    } else {
        BackgroundCalls::http(mesh.upstream)
    };
    until("the calls are reported", 30 * SECOND, async || {
        weft("intention suggest").await.stderr.contains("New intentions")
    })
    .await;
    let early = weft(switch).await;
    assert!(early.code == 2 && early.stdout.contains("web -> api"), "{}{}", early.stdout, early.stderr);

    assert_eq!(weft("grant * api --for 1h --name all").await.code, 0);
    let hidden = weft(switch).await;
    assert!(hidden.code == 2 && hidden.stdout.contains("api.all hides calls"), "{}{}", hidden.stdout, hidden.stderr);
    assert_eq!(weft("grant revoke all --wait").await.code, 0);

    // In a folder of policy, a suggestion replaces no other entry, and defines none twice.
    let policies = mesh.scratch.path().join("policies");
    let file = policies.join("own.yml");
    let suggest = format!("intention suggest --force --out {}", policies.display());
    let entry =
        |name: &str| format!("---\nKind: service-intentions\nName: {name}\nSources: [{{Name: a, Action: allow}}]\n");
    std::fs::create_dir(&policies).unwrap();
    std::fs::write(&file, entry("api") + &entry("db")).unwrap();
    assert!(weft(&suggest).await.stderr.contains("must be edited by hand"));
    std::fs::write(&file, entry("api")).unwrap();
    std::fs::write(policies.join("db.yml"), entry("db")).unwrap();
    assert!(weft(&suggest).await.stderr.contains("db.yml has other intentions for db than the cluster"));
    assert!(std::fs::read_to_string(&file).unwrap().contains("Name: web"));

    let folder = mesh.scratch.path().join("suggested").display().to_string();
    for command in [
        &format!("intention suggest --out {folder}"),
        &format!("apply -f {folder} --wait"),
        &format!("{switch} --dry-run"),
    ] {
        let output = weft(command).await;
        assert_eq!(output.code, 0, "{command}: {}{}", output.stdout, output.stderr);
    }
    assert!(mesh.agent.check("cron", "api").await && !mesh.agent.check("guest", "api").await);
    assert_eq!(weft(switch).await.code, 0);
    assert!(!mesh.agent.check("cron", "api").await);
    calls.end_after(10).await.assert_none_failed();
}

#[tokio::test]
async fn suggestions_and_a_trial_lead_to_the_default_policy_deny() {
    let cases = [
        (Protocol::Http, BuiltInProxy::Neither),
        (Protocol::Http, BuiltInProxy::Both),
        (Protocol::Tcp, BuiltInProxy::Both),
    ];
    futures::future::join_all(
        cases.map(|(protocol, own)| the_switch_passes_only_with_the_suggested_intentions(protocol, own)),
    )
    .await;
}
