//! Local calls continue while a datacenter leaves its federation.

use weft_testkit::{BackgroundCalls, Federation, Protocol, ProxyKind, Upstream};

#[tokio::test(flavor = "multi_thread")]
async fn no_local_call_fails_on_either_side() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.define("api", Protocol::Http).await;
    dc1.define("rpc", Protocol::Grpc).await;

    let mut background = Vec::new();
    let mut remote = Vec::new();
    for (datacenter, own, other) in [(&mut dc1, "dc1", "dc2"), (&mut dc2, "dc2", "dc1")] {
        datacenter.start_service_with("api", Protocol::Http, ProxyKind::Own, own).await;
        datacenter.start_service_with("rpc", Protocol::Grpc, ProxyKind::Envoy, own).await;

        for (caller, proxy) in [("web", ProxyKind::Envoy), ("shop", ProxyKind::Own)] {
            let upstreams =
                [("api", Protocol::Http, own), ("rpc", Protocol::Grpc, own), ("api", Protocol::Http, other)]
                    .map(|(service, protocol, to)| Upstream::new(service, protocol, to, "none").patient());
            datacenter.start_caller(caller, proxy, &upstreams).await;

            let [http, grpc, far] = upstreams;
            http.until_answered_by(own).await;
            grpc.until_answered_by(own).await;
            background.extend([BackgroundCalls::http(http.port), BackgroundCalls::grpc(grpc.port)]);
            remote.push((far, other));
        }
    }
    for (upstream, other) in &remote {
        upstream.until_answered_by(other).await;
    }

    let (code, plan) = dc2.weft("datacenter detach dc2 --dry-run").await;
    assert!(code == 2 && plan.contains("Calls that stop: 4 of"), "{plan}");

    let (code, output) = dc2.weft("datacenter detach dc2 --drain 3s --timeout 50s").await;
    assert_eq!(code, 0, "{output}");
    for (upstream, _) in &remote {
        assert!(upstream.call().await.is_err());
    }
    for calls in background {
        calls.end_after(20).await.assert_none_failed();
    }
}
