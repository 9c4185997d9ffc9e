//! Sidecars report their calls, and the agent shows them as edges.

use std::ops::RangeInclusive;

use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use weft_testkit::{
    Agent, Backend, BuiltInProxy, Http1, Line, SECOND, Scratch, Sidecar, callee, caller, closing_tcp, free_port, grpc,
    run, until, until_ok,
};

/// A backend that answers with the HTTP status in the path, and a gRPC call with the gRPC status in the method.
async fn obedient() -> Backend {
    Backend::answering(|head, _| {
        let response = match head.uri.path().strip_prefix("/test.Echo/") {
            Some(status) => {
                Response::builder().header("content-type", "application/grpc").header("grpc-status", status)
            }
            None => Response::builder().status(&head.uri.path()[1..]),
        };
        response.body(Full::<Bytes>::default()).unwrap()
    })
    .await
}

/// `web` calls a subset of `api` with HTTP, `old` whose failover target is `spare`, `echo` with gRPC, `db` with TCP, and
/// `gone`, which has no instance.
async fn edges_count_every_call(own: BuiltInProxy) {
    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    for (name, protocol) in [("api", "http"), ("old", "http"), ("spare", "http"), ("echo", "grpc")] {
        agent.write_config(&json!({ "Kind": "service-defaults", "Name": name, "Protocol": protocol })).await;
    }
    let subsets = json!({ "v1": { "OnlyPassing": true } });
    let resolver = json!({ "Kind": "service-resolver", "Name": "api", "DefaultSubset": "v1", "Subsets": subsets });
    agent.write_config(&resolver).await;
    let failover = json!({ "*": { "Service": "spare" } });
    agent.write_config(&json!({ "Kind": "service-resolver", "Name": "old", "Failover": failover })).await;
    for to in ["api", "idle"] {
        agent.intend("web", to, "allow").await;
    }
    let http = obedient().await;
    let lines = Backend::tcp("db").await;
    let mut sidecars = Vec::new();
    for (name, port) in [("api", http.port), ("spare", http.port), ("echo", http.port), ("db", lines.port)] {
        agent.register(&callee(name, name, port, free_port())).await;
        sidecars.push(Sidecar::built_in_sidecar_for(&scratch, &agent, name).await);
    }
    let ports = ["api", "old", "echo", "db", "gone"].map(|name| (name, free_port()));
    let upstreams = ports.map(|(name, port)| json!({ "DestinationName": name, "LocalBindPort": port }));
    agent.register(&caller("web", free_port(), &json!(upstreams))).await;
    let web = own.sidecar_for(&scratch, &agent, "web").await;
    until("web knows the four instances", 20 * SECOND, async || {
        web.stats("consul\\.membership_healthy$").await.into_values().sum::<u64>() == 4
    })
    .await;

    let [api, old, echo, db, gone] = ports.map(|(_, port)| port);
    let mut api = Http1::to(api);
    let mut old = Http1::to(old);
    for status in (0..200).map(|number| [503, 404, 404, 200, 200, 200, 200, 200, 200, 200][number % 10]) {
        assert_eq!(api.get(&format!("/{status}")).await.unwrap().status, status);
    }
    for _ in 0..30 {
        assert_eq!(old.get("/200").await.unwrap().status, 200);
    }
    for status in ["0", "13", "0", "0"] {
        let reply = grpc(echo, &format!("/test.Echo/{status}")).await.unwrap();
        assert_eq!((reply.status, reply.header("grpc-status")), (200, Some(status)));
    }
    let mut line = Line::open(db).await.unwrap();
    line.exchange("hello").await.unwrap();
    closing_tcp(gone).await.unwrap();

    let wanted = json!({
        "api": { "Requests": 200, "Errors": 20, "ErrorRate": 0.1, "ClientErrors": 40, "AllowedBy": "web → api" },
        "spare": { "Requests": 30, "Errors": 0, "AllowedBy": "default policy" },
        "echo": { "Requests": 4, "Errors": 1, "ErrorRate": 0.25, "State": "failing", "Used": true },
        "db": { "Requests": 0, "ErrorRate": 0.0, "Connections": 1, "ConnectionsOpened": 1, "P50": null },
        "gone": { "Requests": 0, "ErrorRate": 1.0 },
    });
    until_ok("the edges have all calls", 15 * SECOND, async || {
        let answer = agent.get("/v1/weft/edges").await;
        let edge = |to: &str| answer["Edges"].as_array().unwrap().iter().find(|edge| edge["To"] == to);
        let has = |edge: &Value, fields: &Value| fields.as_object().unwrap().iter().all(|(key, one)| edge[key] == *one);
        let is_complete = wanted.as_object().unwrap().iter().all(|(to, all)| edge(to).is_some_and(|one| has(one, all)));
        let is_timed = edge("api").is_some_and(|api| api["P95"].is_number() && api["BytesSent"].as_u64() > Some(2000));
        if is_complete && is_timed && answer["Total"]["Requests"] == 234 { Ok(()) } else { Err(answer.to_string()) }
    })
    .await;

    let address = agent.address();
    let listed = run(&["edges", "--http-addr", &address, "--to", "api"]).await;
    assert!(listed.code == 2 && listed.stdout.contains(" 10.0% "), "{}{}", listed.stdout, listed.stderr);
    let stat = run(&["stat", "--http-addr", &address, "spare", "db"]).await;
    let states: Vec<_> =
        stat.stdout.lines().skip(1).take(2).filter_map(|line| line.split_whitespace().nth(1)).collect();
    // Only the built-in proxy can tell that the connections to db carry no requests.
    let of_db = if stat.stdout.contains("tcp (detected)") { "healthy" } else { "unknown" };
    assert_eq!((stat.code, states), (0, vec!["healthy", of_db]), "{}{}", stat.stdout, stat.stderr);
    assert_eq!(
        stat.stdout.contains("Requests and latency need the protocol http"),
        of_db == "unknown",
        "{}",
        stat.stdout
    );
    let early = run(&["edges", "--http-addr", &address, "--unused", "--window", "1h"]).await;
    let not_known = "It is not known which intentions are unused: a server has started within the window.\n";
    assert_eq!((early.code, early.stdout.as_str()), (2, not_known), "{}", early.stderr);
    let (unused, _) = until_ok("web has reported for a whole window", 30 * SECOND, async || {
        assert_eq!(api.get("/200").await.unwrap().status, 200);
        let found = run(&["edges", "--http-addr", &address, "--unused", "--window", "10s", "--format", "json"]).await;
        let answer: Value = serde_json::from_str(&found.stdout).unwrap();
        let lists_one = answer["Unused"].as_array().is_some_and(|unused| unused.len() == 1);
        if found.code == 2 && lists_one { Ok(answer) } else { Err(found.stdout) }
    })
    .await;
    let since = unused["Unused"][0]["ReportingSince"].as_str().unwrap();
    assert_eq!(unused["Unused"], json!([{ "From": "web", "To": "idle", "LastCall": null, "ReportingSince": since }]));
}

#[tokio::test]
async fn the_edges_of_envoy_count_every_call() {
    edges_count_every_call(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn the_edges_of_the_built_in_proxy_count_every_call() {
    edges_count_every_call(BuiltInProxy::Both).await;
}

#[tokio::test]
async fn both_proxies_take_the_interval_that_the_servers_choose_for_a_large_mesh() {
    let scratch = Scratch::new();
    let backend = obedient().await;
    let agent = Agent::dev(&scratch).await;
    agent.write_config(&json!({ "Kind": "proxy-defaults", "Config": { "protocol": "http" } })).await;
    for numbers in Vec::from_iter(0..2000).chunks(50) {
        let set = |number: &u16| {
            let proxy = json!({ "DestinationServiceName": "idle" });
            let sidecar = json!({ "Kind": "connect-proxy", "ID": format!("idle{number}"), "Service": "idle-proxy", "Port": 1000 + number, "Proxy": proxy });
            json!({ "Service": { "Verb": "set", "Node": "n1", "Service": sidecar } })
        };
        agent.put("/v1/txn", &numbers.iter().map(set).collect()).await;
    }
    agent.register(&callee("api", "api", backend.port, free_port())).await;
    let _api = Sidecar::built_in_sidecar_for(&scratch, &agent, "api").await;
    let until_reports_are_apart = async |name: &str, port: u16, seconds: RangeInclusive<i64>| {
        let mut client = Http1::to(port);
        let mut heard = Vec::<jiff::Timestamp>::new();
        until(&format!("two reports of {name} are {seconds:?} s apart"), 60 * SECOND, async || {
            drop(client.get("/200").await);
            let edges = agent.get(&format!("/v1/weft/edges?from={name}")).await;
            heard.extend(edges["Edges"][0]["LastHeard"].as_str().map(|time| time.parse::<jiff::Timestamp>().unwrap()));
            heard.dedup();
            matches!(heard[..], [.., one, next] if seconds.contains(&(next.as_second() - one.as_second())))
        })
        .await;
    };
    let calls_and_reports = async |name: &str, own: BuiltInProxy| {
        let port = free_port();
        agent.register(&caller(name, free_port(), &json!([{ "DestinationName": "api", "LocalBindPort": port }]))).await;
        let sidecar = own.sidecar_for(&scratch, &agent, name).await;
        until_reports_are_apart(name, port, 9..=60).await;
        (sidecar, port)
    };
    let (_, (_own, port)) =
        tokio::join!(calls_and_reports("envoy", BuiltInProxy::Neither), calls_and_reports("own", BuiltInProxy::Both));

    // A trial of the called service shortens the interval of the built-in proxy.
    let denial =
        json!({ "Kind": "service-intentions", "Name": "api", "Sources": [{ "Name": "job", "Action": "deny" }] });
    agent.put("/v1/txn?trial=1h", &json!([{ "Config": { "Verb": "set", "Entry": denial } }])).await;
    until_reports_are_apart("own", port, 4..=7).await;
}

#[tokio::test]
async fn both_proxies_count_a_response_whose_caller_leaves_after_the_head() {
    let scratch = Scratch::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let agent = Agent::dev(&scratch).await;
    let config = json!({ "protocol": "http", "report_interval_ms": 1000 });
    agent.write_config(&json!({ "Kind": "proxy-defaults", "Config": config })).await;
    agent.register(&callee("api", "api", listener.local_addr().unwrap().port(), free_port())).await;
    tokio::spawn(async move {
        let mut open = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            if stream.read(&mut [0; 4096]).await.is_ok_and(|length| length > 0) {
                stream.write_all(b"HTTP/1.1 500 Internal Server Error\r\ncontent-length: 9\r\n\r\n").await.unwrap();
                open.push(stream);
            }
        }
    });
    let _api = Sidecar::built_in_sidecar_for(&scratch, &agent, "api").await;
    for (name, own) in [("envoy", BuiltInProxy::Neither), ("own", BuiltInProxy::Both)] {
        let port = free_port();
        agent.register(&caller(name, free_port(), &json!([{ "DestinationName": "api", "LocalBindPort": port }]))).await;
        let sidecar = own.sidecar_for(&scratch, &agent, name).await;
        until("the caller knows the instance", 20 * SECOND, async || {
            sidecar.sum_of_stats("consul\\.membership_healthy$").await == 1
        })
        .await;
        for _ in 0..2 {
            let connect = async || TcpStream::connect(("127.0.0.1", port)).await.map_err(|error| error.to_string());
            let (mut stream, _) = until_ok("the upstream listens", 10 * SECOND, connect).await;
            let mut start = [0; 12];
            stream.write_all(b"GET / HTTP/1.1\r\nhost: api\r\n\r\n").await.unwrap();
            stream.read_exact(&mut start).await.unwrap();
            assert_eq!(&start, b"HTTP/1.1 500");
        }
        until_ok("the edge has both errors", 20 * SECOND, async || {
            let edge = agent.get(&format!("/v1/weft/edges?from={name}")).await["Edges"][0].clone();
            if edge["Requests"] == 2 && edge["Errors"] == 2 { Ok(()) } else { Err(format!("{name}: {edge}")) }
        })
        .await;
    }
}
