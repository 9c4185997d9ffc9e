//! What a request costs, in counts. A feature that is not configured must add nothing to them, so a budget is raised in a
//! commit that says what the work has bought.

mod growth;
mod meter;

use bytes::Bytes;
use http::{Response, Version};
use http_body_util::BodyExt as _;
use serde_json::json;
use weft_testkit::{
    Agent, HttpConnection, SECOND, Scratch, Sidecar, Storage, free_port, one_chunk, serve_http, until_ok,
};

use meter::Meter;

const ROUNDS: usize = 60;

/// Two sizes of a payload, whose costs differ by the copies of its further bytes. A further poll of a server's task moves
/// kilobytes, so its sizes differ more.
const OF_PROXY: [usize; 2] = [100, 6100];
const OF_SERVER: [usize; 2] = [100, 60_100];

/// Asserts the system calls and the allocations of a request, and how often a byte of its payload is copied.
async fn assert_within(
    what: &str,
    (meter, sizes): (&Meter, [usize; 2]),
    budget: [f64; 3],
    mut request: impl AsyncFnMut(usize, usize),
) {
    let small = meter.cost(ROUNDS, async |number| request(sizes[0], number).await).await;
    let large = meter.cost(ROUNDS, async |number| request(sizes[1], number).await).await;
    let copies = (large.copied_bytes - small.copied_bytes) / (sizes[1] - sizes[0]) as f64;
    let counts = [small.system_calls, small.allocations, copies];
    let text = format!("{what}: {counts:.1?} system calls, allocations and copies; the budget is {budget:?}");
    println!("{text}");
    assert!(
        counts.iter().zip(budget).all(|(count, most)| *count <= most) && counts[0] >= 1.0 && counts[1] > 0.0,
        "{text}"
    );
}

/// Sends a GET on an open connection, and returns the size of the response's body.
async fn send(connection: &mut HttpConnection, path: &str) -> usize {
    let response = connection.send(path, &[], None).await.unwrap();
    assert_eq!(response.status(), 200, "{path}");
    response.into_body().collect().await.unwrap().to_bytes().len()
}

#[tokio::test]
async fn a_request_through_two_sidecars_stays_within_its_budget() {
    let scratch = Scratch::new();
    let meter = Meter::new(&scratch, "sidecars", true);
    let agent = Agent::dev(&scratch).await;
    let upstream = free_port();
    let port = serve_http(async |request| {
        Ok(Response::new(one_chunk(Bytes::from(vec![b'x'; request.uri().path()[1..].parse().unwrap()]))))
    })
    .await;
    agent.write_config(&json!({"Kind": "proxy-defaults", "Config": {"protocol": "http"}})).await;
    for (name, upstreams) in
        [("api", json!([])), ("web", json!([{"DestinationName": "api", "LocalBindPort": upstream}]))]
    {
        let checks = json!([{"TTL": "1h", "Status": "passing"}]);
        let sidecar = json!({"Port": free_port(), "Proxy": {"Upstreams": upstreams}, "Checks": checks});
        agent.register(&json!({"Name": name, "Port": port, "Connect": {"SidecarService": sidecar}})).await;
    }
    let start = |name| Sidecar::built_in_with(&meter.binary, &scratch, &agent, name, 1);
    let _sidecars = tokio::join!(start("api"), start("web"));
    let open = async || HttpConnection::open(upstream, Version::HTTP_11).await.map_err(|error| error.to_string());
    let (mut connection, _) = until_ok("the upstream listens", 10 * SECOND, open).await;
    let request = async |size, _| assert_eq!(send(&mut connection, &format!("/{size}")).await, size);
    assert_within("a proxied request", (&meter, OF_PROXY), [8.5, 6.0, 8.5], request).await;
}

#[tokio::test]
async fn a_write_of_a_key_and_a_health_query_stay_within_their_budgets() {
    let scratch = Scratch::new();
    let meter = Meter::new(&scratch, "server", true);
    let agent = Agent::of_binary(&meter.binary, &scratch, Storage::Disk).await;
    let HttpConnection::Http1(mut sender) = HttpConnection::open(agent.http_port, Version::HTTP_11).await.unwrap()
    else {
        panic!("expected a connection of HTTP/1.1");
    };
    let write = async |size, number| {
        let request = http::Request::put("/v1/kv/key").header("host", "127.0.0.1");
        sender.ready().await.unwrap();
        let response =
            sender.send_request(request.body(one_chunk(format!("{number:x<size$}"))).unwrap()).await.unwrap();
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes().trim_ascii(), b"true");
    };
    assert_within("a write of a key", (&meter, OF_SERVER), [6.9, 120.0, 8.9], write).await;

    for size in OF_SERVER {
        agent.register(&json!({"Name": format!("s{size}"), "Tags": ["x".repeat(size)]})).await;
    }
    let mut connection = HttpConnection::Http1(sender);
    let query =
        async |size, _| assert!(send(&mut connection, &format!("/v1/health/service/s{size}?passing")).await > size);
    assert_within("a health query", (&meter, OF_SERVER), [2.5, 37.0, 0.7], query).await;
}
