//! Certificates as the usual commands of OpenSSL make them, with curl as the client.

use std::fs;

use serde_json::json;
use weft_testkit::{Agent, ProxyKind, SECOND, Scratch, free_port, until, until_ok};

use super::{Service, containing, shell};

/// `forged` names the trusted CA as its issuer, and is signed by another one.
const CERTIFICATES: &str = "
    key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    for name in ca other; do openssl req -x509 $key -subj /CN=ca -keyout $name.key -out $name.pem; done
    for name in site pinned stranger; do openssl req -x509 $key -subj /CN=$name -keyout $name.key -out $name.pem; done
    issue() { openssl req -new $key -subj /CN=$1 -keyout $1.key | openssl x509 -req -CA $2.pem -CAkey $2.key -out $1.pem; }
    issue issued ca; issue forged other
    cat ca.pem pinned.pem";

#[tokio::test]
async fn the_own_gateway_takes_their_client_certificates_and_reports_unusable_files() {
    let scratch = Scratch::new();
    let shell = async |script: &str| shell(&scratch, script).await;
    let agent = Agent::dev(&scratch).await;
    let port = free_port();
    let trusted = shell(CERTIFICATES).await.unwrap();
    let _web = Service::start(&scratch, &agent, "web", "http").await;
    let file = |name: &str, kind: &str| scratch.path().join(format!("{name}.{kind}"));
    let certificates = ["site", "later"].map(|name| json!({ "Kind": "file-system-certificate", "Name": name }));
    for mut entry in certificates.clone() {
        let name = entry["Name"].as_str().unwrap();
        (entry["Certificate"], entry["PrivateKey"]) = (json!(file(name, "pem")), json!(file(name, "key")));
        agent.write_config(&entry).await;
    }
    let tls = json!({ "Certificates": certificates, "ClientCACertificates": trusted });
    let listeners = json!([{ "Name": "a", "Port": port, "Protocol": "http", "TLS": tls }]);
    let rules = json!([{ "Services": [{ "Name": "web" }] }]);
    agent.write_config(&json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": listeners })).await;
    agent
        .write_config(&json!({ "Kind": "http-route", "Name": "web", "Parents": [{ "Name": "edge" }], "Rules": rules }))
        .await;
    let registered = free_port();
    let mut former = ProxyKind::Own.gateway(&scratch, &agent, "api", "edge", registered, &[]).await;
    // A file that the running process lacks too does not prevent a hot restart.
    let _gateway = ProxyKind::Own.gateway(&scratch, &agent, "api", "edge", registered, &["--hot-restart"]).await;
    until("the former process has ended", 5 * SECOND, async || former.process.ended().is_some()).await;

    for version in ["1.2", "1.3"] {
        let call = async |name: &str| {
            shell(&format!("curl -sSk --noproxy '*' --tls-max {version} --cert {name}.pem --key {name}.key https://127.0.0.1:{port}")).await
        };
        for (accepted, refused) in [("issued", "forged"), ("pinned", "stranger")] {
            until_ok(accepted, 5 * SECOND, async || containing(call(accepted).await?, "web GET /")).await;
            call(refused).await.unwrap_err();
        }
    }
    let is_reported = async || agent.get("/v1/weft/proxies?all").await.to_string().contains("later.pem");
    until("the missing file is reported", 5 * SECOND, is_reported).await;
    for kind in ["pem", "key"] {
        fs::copy(file("stranger", kind), file("later", kind)).unwrap();
    }
    until("the report ends", 5 * SECOND, async || !is_reported().await).await;
}
