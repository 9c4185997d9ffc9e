//! Transparent proxies in network namespaces: applications call virtual addresses, and the kernel redirects their
//! connections.
//!
//! ```text
//! namespace of the test, 10.77.0.1            other namespace, 10.77.0.2
//! curl ─> nftables ─> sidecar of web ───────> sidecar of api ─> application
//! ```

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use weft_testkit::{
    Agent, Backend, BuiltInProxy, CLOSED, Host, ProxyKind, SECOND, Scratch, binary, free_port, in_own_network, run,
    test_name, until_ok,
};

const HERE: &str = "10.77.0.1";
const THERE: &str = "10.77.0.2";

/// The user that calls others. The sidecar runs as the user of the test.
const APPLICATION: Host = Host::OWN.as_user(65_534);

/// Set for the process of this test program that is the application in the other namespace.
const IS_APPLICATION: &str = "WEFT_TEST_APPLICATION";

async fn in_a_namespace(own: BuiltInProxy, uses_tproxy: bool) {
    if std::env::var_os(IS_APPLICATION).is_some() {
        application().await;
    } else if in_own_network() {
        virtual_addresses_lead_to_services(own, uses_tproxy).await;
    }
}

#[tokio::test]
async fn envoy_is_a_transparent_proxy() {
    in_a_namespace(BuiltInProxy::Neither, false).await;
}

#[tokio::test]
async fn wefts_proxy_is_a_transparent_proxy() {
    in_a_namespace(BuiltInProxy::Both, false).await;
}

#[tokio::test]
async fn envoy_takes_connections_by_tproxy() {
    in_a_namespace(BuiltInProxy::Neither, true).await;
}

#[tokio::test]
async fn wefts_proxy_takes_connections_by_tproxy() {
    in_a_namespace(BuiltInProxy::Both, true).await;
}

/// The application in the other namespace: writes its ports to a file, and then answers until it is killed.
async fn application() {
    let http = Backend::http("api").await;
    let admin = Backend::http("admin").await;
    std::fs::write(std::env::var_os("WEFT_PORTS").unwrap(), format!("[{}, {}]", http.port, admin.port)).unwrap();
    std::future::pending::<()>().await;
}

/// Makes a local port reachable from the other namespace.
async fn publish(port: u16) {
    let listener = TcpListener::bind((HERE, port)).await.unwrap();
    tokio::spawn(async move {
        while let Ok((mut outer, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut inner = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
                // Both ends may close the connection at any time.
                let _ = copy_bidirectional(&mut outer, &mut inner).await;
            });
        }
    });
}

/// A server outside the mesh, which answers each request with `outside`.
async fn outside() -> u16 {
    let listener = TcpListener::bind((HERE, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 1024]).await;
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 7\r\n\r\noutside").await;
        }
    });
    port
}

/// Redirects the connections of its network namespace.
async fn virtual_addresses_lead_to_services(own: BuiltInProxy, uses_tproxy: bool) {
    let scratch = Scratch::new();
    let there = Host::OWN.neighbour(77);
    let namespace = there.netns();
    Host::OWN.sh(&format!("ip route add default via {THERE}"));
    let agent = Agent::dev(&scratch).await;
    let xds = agent.get("/v1/agent/self").await["DebugConfig"]["GRPCPort"].as_u64().unwrap() as u16;
    publish(agent.http_port).await;
    publish(xds).await;

    // The service, which can be called by its own address too.
    let ports = scratch.path().join("ports");
    let tests = std::env::current_exe().unwrap();
    let line = format!("env {IS_APPLICATION}=1 WEFT_PORTS={ports:?} {tests:?} --exact {}", test_name());
    let _application = there.start("application", &line, scratch.path());
    let (ports, _) = until_ok("the application listens", SECOND, async || {
        let text = std::fs::read(&ports).map_err(|error| error.to_string())?;
        serde_json::from_slice::<Value>(&text).map_err(|error| error.to_string())
    })
    .await;
    agent.write_config(&json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http" })).await;
    let direct = json!({ "Mode": "transparent", "TransparentProxy": { "DialedDirectly": true } });
    let listener = free_port();
    agent
        .register(&json!({
            "Name": "api",
            "Address": THERE,
            "Ports": [{ "Name": "http", "Port": ports[0] }, { "Name": "admin", "Port": ports[1] }],
            "Connect": { "SidecarService": { "Port": listener, "Proxy": direct,
                "Ports": [{ "Name": "admin", "Port": free_port() }], "Checks": [{ "TTL": "1h", "Status": "passing" }] } },
        }))
        .await;
    let addresses = format!("--http-addr {HERE}:{} --grpc-addr {HERE}:{xds}", agent.http_port);
    let line = format!("{:?} connect proxy --sidecar-for api --state-dir= {addresses}", binary());
    let _sidecar = there.start("sidecar-api", &line, scratch.path());
    until_ok("the sidecar of api listens", 5 * SECOND, async || {
        TcpStream::connect(format!("{THERE}:{listener}")).await.map(drop).map_err(|error| error.to_string())
    })
    .await;

    // Its caller.
    let transparent = json!({ "Mode": "transparent", "TransparentProxy": { "TPROXY": uses_tproxy } });
    agent
        .register(&json!({ "Name": "web", "Port": 9,
            "Connect": { "SidecarService": { "Port": free_port(), "Proxy": transparent } } }))
        .await;
    let _web = own.sidecar_for(&scratch, &agent, "web").await;
    let address = agent.address();
    // The other sidecar calls the agent.
    let [http, xds] = [agent.http_port, xds].map(|port| port.to_string());
    let kept = ["--exclude-inbound-port", &http, "--exclude-inbound-port", &xds];
    for redirected in [
        [&["--proxy-id", "web-sidecar-proxy", "--proxy-uid", "0"], &kept[..]].concat(),
        vec!["--proxy-id", "api-sidecar-proxy", "--proxy-uid", "0", "--netns", &namespace],
    ] {
        let flags = [&["connect", "redirect-traffic", "--http-addr", &address], &redirected[..]].concat();
        let written = run(&flags).await;
        assert_eq!(written.code, 0, "{}", written.stderr);
    }

    let instances = agent.get("/v1/health/connect/api").await;
    let virtual_ip =
        instances[0]["Service"]["TaggedAddresses"]["consul-virtual"]["Address"].as_str().unwrap().to_owned();
    APPLICATION.until_curl(&format!("http://{virtual_ip}/x"), "api GET /x").await;
    APPLICATION.until_curl(&format!("http://{virtual_ip}:{}/", ports[1]), "admin GET /").await;
    APPLICATION.until_curl(&format!("http://{THERE}:{}/direct", ports[0]), "api GET /direct").await;
    let outside = format!("http://{HERE}:{}/", outside().await);
    APPLICATION.until_curl(&outside, "outside").await;

    agent.intend("web", "api", "deny").await;
    until_reported(&agent, &format!("http://{virtual_ip}/"), ("http", "RBAC: access denied")).await;
    let revision = &agent.get("/v1/config/service-intentions/api").await["ModifyIndex"];
    APPLICATION
        .until_curl(
            &format!("-o /dev/null -w %header{{x-weft-rule}} http://{virtual_ip}/"),
            &format!("web~api@{revision}"),
        )
        .await;
    until_reported(&agent, &format!("http://{THERE}:{}/", ports[0]), ("tcp", CLOSED)).await;
    APPLICATION.until_curl(&outside, "outside").await;
    // An assigned address does not lead around the intention.
    let assign = async |addresses: &[&str]| {
        agent.put("/v1/internal/service-virtual-ip", &json!({ "Service": "api", "ManualVIPs": addresses })).await
    };
    assign(&[HERE]).await;
    APPLICATION.until_curl(&outside, "RBAC: access denied").await;
    assign(&[]).await;
    APPLICATION.until_curl(&outside, "outside").await;
    let only = json!({ "Kind": "mesh", "TransparentProxy": { "MeshDestinationsOnly": true } });
    agent.write_config(&only).await;
    APPLICATION.until_curl(&outside, CLOSED).await;
    let config = json!({ "transparent_destinations": "all" });
    agent.write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config })).await;
    until_reported(&agent, &format!("http://{virtual_ip}/"), ("tcp", CLOSED)).await;
}

/// Calls `api` until the latest refusal is one of the caller's own sidecar.
async fn until_reported(agent: &Agent, url: &str, (protocol, answer): (&str, &str)) {
    until_ok(&format!("the refusal of {url} is reported"), 5 * SECOND, async || {
        APPLICATION.until_curl(url, answer).await;
        let latest = &agent.get("/v1/weft/refusals").await["Recent"][0];
        let found = ["From", "To", "Rule", "Proxy", "Protocol"].map(|field| latest[field].as_str().unwrap_or_default());
        if found == ["web", "api", "web~api", "web-sidecar-proxy", protocol] { Ok(()) } else { Err(latest.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn envoy_calls_destinations_through_a_gateway() {
    destinations_pass_a_gateway(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_calls_destinations_through_a_gateway() {
    destinations_pass_a_gateway(BuiltInProxy::Both).await;
}

/// Nothing listens at the address that the application has for `localhost`, so only the gateway reaches that host.
async fn destinations_pass_a_gateway(own: BuiltInProxy) {
    if !in_own_network() {
        return;
    }
    Host::OWN.neighbour(77);
    let scratch = Scratch::new();
    let by_ip = outside().await;
    let by_host = Backend::http("host").await;
    let by_tls = free_port();
    let pem = scratch.path().join("pem");
    let issued = rcgen::generate_simple_self_signed(["localhost".into()]).unwrap();
    std::fs::write(&pem, issued.cert.pem() + &issued.signing_key.serialize_pem()).unwrap();
    std::fs::write(scratch.path().join("page"), "secure").unwrap();
    let line = format!("env -C {:?} openssl s_server -quiet -WWW -cert pem -accept 127.0.0.1:{by_tls}", scratch.path());
    let _server = Host::OWN.start("tls", &line, scratch.path());

    let agent = Agent::dev(&scratch).await;
    let cases = [
        ("by-ip", "tcp", HERE, by_ip, format!("http://{HERE}:{by_ip}/"), ["outside", CLOSED]),
        (
            "by-host",
            "http",
            "localhost",
            by_host.port,
            format!("--connect-to ::{HERE}: http://localhost:{}/", by_host.port),
            ["host GET /", "RBAC: access denied"],
        ),
        (
            "by-tls",
            "tcp",
            "localhost",
            by_tls,
            format!("-k --connect-to ::{THERE}: https://localhost:{by_tls}/page"),
            ["secure", CLOSED],
        ),
    ];
    for (name, protocol, address, port, ..) in &cases {
        let to = json!({ "Addresses": [address, "192.0.2.1"], "Port": port });
        agent
            .write_config(&json!({ "Kind": "service-defaults", "Name": name, "Protocol": protocol, "Destination": to }))
            .await;
    }
    agent.write_config(&json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "*" }] })).await;
    let config = json!({ "envoy_dns_discovery_type": "LOGICAL_DNS" });
    agent
        .write_config(&json!({ "Kind": "proxy-defaults", "Name": "global", "Mode": "transparent", "Config": config }))
        .await;
    // The proxy has to ask for the address that the application has for the host, because a service is in its network.
    agent.write_config(&json!({ "Kind": "service-resolver", "Name": "other" })).await;
    agent.put("/v1/internal/service-virtual-ip", &json!({ "Service": "other", "ManualVIPs": ["10.1.0.1"] })).await;
    agent.register(&weft_testkit::caller("web", free_port(), &json!([]))).await;
    let proxy = if own == BuiltInProxy::Both { ProxyKind::Envoy } else { ProxyKind::Own };
    let gateway = proxy.varied().gateway(&scratch, &agent, "terminating", "out", free_port(), &[]).await;
    gateway.wait_for(if proxy.varied() == ProxyKind::Envoy { "LOGICAL_DNS" } else { "localhost" }).await;
    let _web = own.sidecar_for(&scratch, &agent, "web").await;
    let flags =
        format!("connect redirect-traffic --proxy-id web-sidecar-proxy --proxy-uid 0 --http-addr {}", agent.address());
    assert_eq!(run(&Vec::from_iter(flags.split(' '))).await.code, 0);
    for (name, .., url, [allowed, denied]) in &cases {
        APPLICATION.until_curl(url, allowed).await;
        agent.intend("web", name, "deny").await;
        APPLICATION.until_curl(url, denied).await;
        agent.put("/v1/config?for=1h", &json!({"Kind": "grant", "Name": "a", "From": "web", "To": name})).await;
        APPLICATION.until_curl(url, allowed).await;
        agent.delete(&format!("/v1/config/grant/{name}.a")).await;
        APPLICATION.until_curl(url, denied).await;
    }
    APPLICATION.until_curl(&format!("http://{HERE}:{}/", outside().await), "outside").await;
    until_ok("the edges have the names of the destinations", 10 * SECOND, async || {
        let edges = agent.get("/v1/weft/edges?from=web").await["Edges"].to_string();
        if edges.contains(&format!(r#""To":"{}""#, cases[0].0)) && !edges.contains("destination-") {
            Ok(())
        } else {
            Err(edges)
        }
    })
    .await;
}
