//! Load test with all protocols and continuous changes at the same time, for `MIXED_MINUTES` minutes (default: 3).

use std::time::{Duration, Instant};

use rcgen::KeyPair;
use serde_json::json;
use weft_testkit::{BackgroundCalls, Line, Mesh, OwnProxy, Plan, Protocol, Sidecar, http2_at_once, until};

use crate::own_proxy::{echo, upgraded};

/// The allowed memory growth of both sidecars in KiB.
const GROWTH_MAX: u64 = 8 << 10;
/// How long the memory has to stay the same before it is compared.
const REST: Duration = Duration::from_secs(15);

/// The number of calls that an instance gets before it is deregistered.
const CALLS_PER_INSTANCE: usize = 200;
/// The time limit for each change to the mesh.
const TIMEOUT: Duration = Duration::from_secs(30);

fn memory(mesh: &Mesh) -> u64 {
    mesh.web.memory() + mesh.api.envoy.memory()
}

/// Makes changes during the calls: adds and removes an instance, rotates the CA root, and writes an intention for
/// another service.
async fn change(mesh: &Mesh, round: usize) {
    mesh.agent.intend("nobody", "api", if round.is_multiple_of(2) { "deny" } else { "allow" }).await;
    if round.is_multiple_of(4) {
        let key = KeyPair::generate().unwrap().serialize_pem();
        let config = json!({ "Provider": "consul", "Config": { "PrivateKey": key, "LeafCertTTL": "1h" } });
        mesh.agent.put("/v1/connect/ca/configuration", &config).await;
    }
    let second = mesh.add_instance("api-2").await;
    let seen = second.backend.seen();
    until("the new instance gets enough calls", TIMEOUT, async || second.backend.seen() > seen + CALLS_PER_INSTANCE)
        .await;
    mesh.agent.deregister("api-2").await;
    until("the caller's sidecar has one endpoint", TIMEOUT, async || {
        is_all(&mesh.web, "^cluster\\.api\\..*membership_total$", 1).await
    })
    .await;
    until("the removed instance has no call in flight", TIMEOUT, async || {
        is_all(&second.envoy, "local_app\\.upstream_rq_active$", 0).await
    })
    .await;
}

/// Whether there are Envoy statistics whose names match the filter, and all have this value.
async fn is_all(proxy: &Sidecar, filter: &str, value: u64) -> bool {
    let found = proxy.stats(filter).await;
    !found.is_empty() && found.values().all(|known| *known == value)
}

/// The memory of both sidecars in KiB for each protocol, once it has stayed the same for a while after the load: the
/// allocator returns freed memory late.
async fn memory_at_rest(all: [&Mesh; 3]) -> [u64; 3] {
    let (mut last, mut since) = (all.map(memory), Instant::now());
    until("the memory stays the same", TIMEOUT * 2, async || {
        let now = all.map(memory);
        if now != last {
            (last, since) = (now, Instant::now());
        }
        since.elapsed() >= REST
    })
    .await;
    last
}

/// Calls the services with all protocols while the mesh changes, for this number of rounds or longer, and for this time.
async fn load([http, grpc, tcp]: [&Mesh; 3], rounds: usize, time: Duration) {
    let mut websocket = upgraded(http.upstream).await.unwrap();
    let mut line = Line::open(tcp.upstream).await.unwrap();
    let background = [
        BackgroundCalls::http(http.upstream),
        BackgroundCalls::grpc(grpc.upstream),
        BackgroundCalls::tcp(tcp.upstream),
    ];
    let (begin, mut round) = (Instant::now(), 0);
    while round < rounds || begin.elapsed() < time {
        for mesh in [http, grpc, tcp] {
            change(mesh, round).await;
        }
        for reply in http2_at_once(grpc.upstream, 100, vec![b'x'; 100_000]).await.unwrap() {
            assert_eq!(reply.status, 200);
        }
        echo(&mut websocket).await;
        assert_eq!(line.exchange("under way").await.unwrap(), "api-1 under way");
        round += 1;
        println!("round {round}: {:?} KiB", [http, grpc, tcp].map(memory));
    }
    for background in background {
        let results = background.end_after(1000).await;
        println!("{} calls", results.total());
        results.assert_none_failed();
    }
}

mod alone {
    use super::*;

    #[tokio::test]
    #[ignore = "takes minutes: make nightly"]
    async fn mixed_load_causes_no_failed_call_and_no_memory_growth() {
        let minutes = std::env::var("MIXED_MINUTES").map_or(3, |minutes| minutes.parse().unwrap());
        let plan = |protocol| Plan::of(protocol).with_own(OwnProxy::Both);
        let http = plan(Protocol::Http).start().await;
        let grpc = plan(Protocol::Grpc).start().await;
        let tcp = plan(Protocol::Tcp).start().await;
        let all = [&http, &grpc, &tcp];
        // After two rounds, all code paths have run once.
        load(all, 2, Duration::ZERO).await;
        let before = memory_at_rest(all).await;
        load(all, 0, Duration::from_secs(minutes * 60)).await;
        let after = memory_at_rest(all).await;
        println!("memory of both sidecars in KiB, for HTTP, gRPC and TCP: {before:?} before, {after:?} after");
        let grows = before.iter().zip(after).any(|(before, after)| after > before + GROWTH_MAX);
        assert!(!grows, "expected a memory growth of at most {GROWTH_MAX} KiB");
    }
}
