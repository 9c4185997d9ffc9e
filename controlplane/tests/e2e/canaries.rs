//! Canaries between two services: steps with a mirror and a header, and the errors of gRPC calls through a gateway.

use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use serde_json::json;
use weft_testkit::{
    Agent, Backend, BackgroundCalls, Failure, Http1, ProxyKind, SECOND, Scratch, Sidecar, call_once, callee, free_port,
    run, until, until_ok, with_both_proxies,
};

const START: &str =
    "canary start api --from api --to next --steps 50 --interval 1s --min-requests 10 --max-latency 10s";

/// A gateway in front of `api`, and the service `next`.
struct Release {
    port: u16,
    _proxies: [Sidecar; 3],
    _old: Backend,
    agent: Agent,
    _scratch: Scratch,
}

impl Release {
    async fn start(gateway: ProxyKind, kind: &str, protocol: &str, new: &Backend) -> Self {
        let scratch = Scratch::new();
        let port = free_port();
        let old = Backend::http("api").await;
        let agent = Agent::dev(&scratch).await;
        let config = json!({"protocol": protocol, "report_interval_ms": 1000});
        agent.write_config(&json!({"Kind": "proxy-defaults", "Name": "global", "Config": config})).await;
        let listener = json!({"Port": port, "Protocol": protocol, "Services": [{"Name": "api", "Hosts": ["*"]}]});
        if kind == "ingress" {
            agent.write_config(&json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]})).await;
        } else {
            let listeners = json!([{"Name": "http", "Port": port, "Protocol": protocol}]);
            agent.write_config(&json!({"Kind": "api-gateway", "Name": "edge", "Listeners": listeners})).await;
            let parents = json!([{"Name": "edge"}]);
            let rules = json!([{"Services": [{"Name": "api"}]}]);
            agent.write_config(&json!({"Kind": "http-route", "Name": "api", "Parents": parents, "Rules": rules})).await;
        }
        agent.register(&callee("api", "api", old.port, free_port())).await;
        agent.register(&callee("next", "next", new.port, free_port())).await;
        let of_old = Sidecar::built_in_sidecar_for(&scratch, &agent, "api").await;
        let of_new = Sidecar::built_in_sidecar_for(&scratch, &agent, "next").await;
        // The gateway starts last. A call that it refuses for lack of an endpoint would be in its first report, which the
        // first step may count.
        until("both versions run", 20 * SECOND, async || {
            let passes = async |name| agent.get(&format!("/v1/health/connect/{name}?passing")).await[0].is_object();
            passes("api").await && passes("next").await
        })
        .await;
        let proxies = [gateway.gateway(&scratch, &agent, kind, "edge", free_port(), &[]).await, of_old, of_new];
        let (first, _) = until_ok("the gateway listens", 20 * SECOND, async || call_once(port).await).await;
        assert_eq!(first.status, 200, "{first:?}");
        Self { port, _proxies: proxies, _old: old, agent, _scratch: scratch }
    }

    async fn expect(&self, command: &str, code: i32, text: &str) {
        let ended = run(&Vec::from_iter(command.split(' ').chain(["--http-addr", &self.agent.address()]))).await;
        let printed = ended.stdout + &ended.stderr;
        assert!(ended.code == code && printed.contains(text), "weft {command}: exit code {}\n{printed}", ended.code);
    }
}

with_both_proxies!(grpc_errors_roll_a_canary_back);
async fn grpc_errors_roll_a_canary_back(gateway: ProxyKind, _: ProxyKind) {
    let new = Backend::answering(|_, _| {
        let response = Response::builder().header("content-type", "application/grpc").header("grpc-status", "13");
        response.body(Full::<Bytes>::default()).unwrap()
    })
    .await;
    let release = Release::start(gateway, "ingress", "grpc", &new).await;
    release.agent.intend("edge", "next", "deny").await;
    release.expect(START, 1, "next refuses edge, which api admits").await;
    release.agent.forget_intention("edge", "next").await;
    release.expect(&format!("{START} --deadline 1100ms --wait"), 2, "rolled back: the deadline").await;
    let calls = BackgroundCalls::grpc(release.port);
    release.expect(&format!("{START} --wait"), 2, "errors, and api has 0.0%").await;
    calls.end().await;
}

with_both_proxies!(a_mirror_and_a_header_keep_a_bad_version_from_other_callers);
async fn a_mirror_and_a_header_keep_a_bad_version_from_other_callers(gateway: ProxyKind, _: ProxyKind) {
    tokio::join!(mirror_and_header(gateway, "ingress"), mirror_and_header(gateway, "api"));
}

async fn mirror_and_header(gateway: ProxyKind, kind: &str) {
    let new = Backend::http("next").await;
    let release = Release::start(gateway, kind, "http", &new).await;
    let calls = BackgroundCalls::http(release.port);
    release.expect(&format!("{START} --mirror --header x-canary=yes"), 0, "step mirror").await;
    until("the header leads to the new version", 20 * SECOND, async || {
        Http1::to(release.port).send("GET", "/", &[("x-canary", "yes")]).await.unwrap().text().starts_with("next")
    })
    .await;
    release.expect("canary status api", 0, "step header: step mirror has passed").await;
    release.expect(START, 1, "promote or abort it first").await;
    release.expect("canary abort api --wait --note typo", 0, "rolled back: aborted on request: typo").await;
    new.fail(Failure::Reset);
    release.expect(&format!("{START} --mirror --wait"), 2, "errors, and api has 0.0%").await;
    let calls = calls.end().await;
    assert_eq!(calls.answered["api"], calls.total(), "{calls:?}");
    assert_eq!(release.agent.get("/v1/config/service-router").await, json!([]));
}
