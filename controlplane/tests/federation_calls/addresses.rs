//! A transparent proxy calls the address of an instance in another datacenter, as after a lookup of `api.service.dc2.consul`.

use serde_json::json;
use weft_testkit::{Backend, Federation, Host, Protocol, ProxyKind, SECOND, free_port, in_own_network, until_ok};

const APPLICATION: Host = Host::OWN.as_user(65_534);

#[tokio::test(flavor = "multi_thread")]
async fn the_dialed_instance_answers_with_and_without_gateways() {
    if !in_own_network() {
        return;
    }
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.define("api", Protocol::Http).await;

    // The applications listen on the loopback address, so only their sidecars can deliver a call.
    let mut instances = Vec::new();
    for (id, address, proxy) in [("one", "10.77.0.1", ProxyKind::Own), ("two", "10.77.0.2", ProxyKind::Envoy)] {
        Host::OWN.sh(&format!("ip address add {address}/32 dev lo"));
        let backend = Backend::http(id).await;
        let settings = json!({"Mode": "transparent", "TransparentProxy": {"OutboundListenerPort": free_port()}});
        let sidecar = json!({"SidecarService": {"Port": free_port(), "Proxy": settings}});
        let service = json!({"Name": "api", "ID": id, "Address": address, "Port": backend.port, "Connect": sidecar});
        dc2.put("/v1/agent/service/register", &service).await;
        dc2.start_proxy(id, proxy, &format!("--sidecar-for {id}"));
        instances.push((id, address, backend));
    }
    dc1.start_gateway("");
    dc2.start_gateway("");

    for (caller, proxy, mode) in
        [("a", ProxyKind::Own, "none"), ("b", ProxyKind::Envoy, "remote"), ("c", ProxyKind::Own, "local")]
    {
        let settings = json!({"Mode": "transparent", "MeshGateway": {"Mode": mode}, "TransparentProxy": {"OutboundListenerPort": free_port()}});
        let sidecar = json!({"SidecarService": {"Port": free_port(), "Proxy": settings}});
        dc1.put("/v1/agent/service/register", &json!({"Name": caller, "Port": 9, "Connect": sidecar})).await;
        dc1.start_proxy(caller, proxy, &format!("--sidecar-for {caller}"));

        let redirect = format!("connect redirect-traffic --proxy-id {caller}-sidecar-proxy --proxy-uid 0");
        let (code, text) = dc1.weft(&redirect).await;
        assert_eq!(code, 0, "{text}");

        for (id, address, backend) in &instances {
            let url = format!("http://{address}:{}/", backend.port);
            let call = async || APPLICATION.run(&format!("curl -fsS --noproxy '*' -m 5 {url}")).await;
            until_ok("the instance answers", 30 * SECOND, call).await;
            for _ in 0..5 {
                assert_eq!(APPLICATION.curl(&url).await, format!("{id} GET /"));
            }
        }
    }
}
