//! Writes that wait, and cuts of connections, reach the proxies of all datacenters.

use serde_json::json;
use weft_testkit::{Datacenter, Federation, Line, Protocol, ProxyKind, SECOND, Upstream, until_ok};

async fn expect(datacenter: &Datacenter, command: &str, code: i32, text: &str) {
    let (found, printed) = datacenter.weft(command).await;
    assert!(found == code && printed.contains(text), "weft {command}: exit code {found}\n{printed}");
}

async fn open_line(upstream: &Upstream) -> Line {
    let open = async || {
        let mut line = Line::open(upstream.port).await?;
        line.exchange("first").await.map(|_| line)
    };
    until_ok("a connection is open", 20 * SECOND, open).await.0
}

async fn until_closed(mut line: Line) {
    until_ok("the connection is cut", 20 * SECOND, async || line.exchange("more").await.map_or(Ok(()), Err)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_and_a_cut_include_the_proxies_of_other_datacenters() {
    let federation = Federation::new().await;
    let [dc1, mut dc2, dc3] = federation.start().await;
    dc1.define("db", Protocol::Tcp).await;
    let upstream = Upstream::new("db", Protocol::Tcp, "", "none").patient();
    dc2.start_service("db", Protocol::Tcp).await;
    dc2.start_caller("web", ProxyKind::Own, std::slice::from_ref(&upstream)).await;
    upstream.until_answered_by("dc2").await;

    for through in [&dc1, &dc3] {
        expect(through, "intention create --replace --deny web db --wait", 0, "Enforced by 1 of 1").await;
        assert!(upstream.call().await.is_err());
        expect(through, "intention create --replace web db --wait", 0, "Enforced by 1 of 1").await;
    }
    let line = open_line(&upstream).await;
    expect(&dc3, "intention create --replace web db --cut", 0, "Cut as").await;
    until_closed(line).await;

    let file = tempfile::NamedTempFile::with_suffix(".json").unwrap();
    let rule = json!({"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "cron", "Action": "allow"}]});
    std::fs::write(&file, rule.to_string()).unwrap();
    let plan = dc1.weft(&format!("apply -f {} --dry-run", file.path().display())).await.1;
    assert!(plan.contains("Proxies: 0 changed in the primary datacenter; not known for dc2, dc3"), "{plan}");
    expect(&dc1, "proxies --all", 0, "of this datacenter. Not counted: dc2, dc3").await;

    // The sidecars of dc2 go on without their server, and the cut reaches them when it is back.
    let line = open_line(&upstream).await;
    dc2.kill_server();
    let silent = "The datacenter dc2 has not reported";
    for through in [&dc1, &dc3] {
        expect(through, "intention create --replace cron db --wait --timeout 200ms", 2, silent).await;
    }
    let allow = r#"{"Action": "allow"}"#;
    let path = "/v1/connect/intentions/exact?source=web&destination=db&cut&enforced=200ms";
    let report = dc1.server.api().ok("PUT", path, allow).await.unwrap_err();
    assert!(report.starts_with("202") && report.contains(r#""Name":"dc2","Complete":false,"Unreported""#), "{report}");
    let report: serde_json::Value = serde_json::from_str(&report[4..]).unwrap();
    dc2.restart_server().await;
    let confirmed =
        dc1.server.api().ok("GET", &format!("/v1/weft/changes/{}?wait=60s", report["Change"]), "").await.unwrap();
    assert!(confirmed.contains(r#""Complete":true,"Enforced":1"#), "{confirmed}");
    until_closed(line).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_ends_in_a_secondary_without_its_primary() {
    let federation = Federation::new().await;
    let [mut dc1, mut dc2] = federation.start().await;
    dc1.define("db", Protocol::Tcp).await;
    let upstream = Upstream::new("db", Protocol::Tcp, "", "none").patient();
    dc2.start_service_with("db", Protocol::Tcp, ProxyKind::Envoy, "dc2").await;
    dc2.start_caller("web", ProxyKind::Own, std::slice::from_ref(&upstream)).await;
    upstream.until_answered_by("dc2").await;
    expect(&dc1, "intention create --replace --deny web db --wait", 0, "Enforced by 1 of 1").await;
    expect(&dc2, "grant web db --for 5s --wait", 0, "Enforced by 1 of 1").await;
    let line = open_line(&upstream).await;
    dc1.kill_server();
    until_closed(line).await;
    expect(&dc2, "grant list", 0, "no grants").await;

    dc1.restart_server().await;
    expect(&dc1, "grant web db --for 1h", 0, "Created").await;
    open_line(&upstream).await;
}
