//! Renewals of certificates in files, in the ways of the usual tools.

use std::fs;
use std::process::Command;

use rcgen::{CertificateParams, CustomExtension};
use serde_json::json;
use weft_testkit::{Agent, Process, ProxyKind, SECOND, Scratch, free_port, until_ok, with_both_proxies};

use super::certificate_files::{entry, expire, issue_with, listeners, site, until_reported, until_served, write};
use super::{Authority, containing, shell};

/// For each way: the paths of the chain and of the key, and the script that installs `new.pem` and `new.key` as version `$n`.
const WAYS: [(&str, [&str; 2], &str); 5] = [
    ("copied", ["cp/chain", "cp/key"], "mkdir -p cp; cp new.pem cp/chain; cp new.key cp/key"),
    ("moved", ["mv/chain", "mv/key"], "mkdir -p mv; mv new.pem mv/chain; mv new.key mv/key"),
    (
        "apart",
        ["certs/chain", "private/key"],
        "mkdir -p certs private; install new.key private/key; cat new.pem > certs/chain",
    ),
    (
        "linked",
        ["live/chain", "live/key"],
        "mkdir -p live archive; mv new.pem archive/chain$n; mv new.key archive/key$n
         for file in chain key; do rm -f live/$file; ln -s ../archive/$file$n live/$file; done",
    ),
    (
        "mounted",
        ["volume/tls.pem", "volume/tls.key"],
        "mkdir -p volume/..$n; mv new.pem volume/..$n/tls.pem; mv new.key volume/..$n/tls.key; cd volume
         ln -s ..$n ..data_tmp; mv -T ..data_tmp ..data; rm -rf ..$((n - 1))
         [ -L tls.pem ] || ln -s ..data/tls.pem ..data/tls.key .",
    ),
];

with_both_proxies!(renewals_arrive_and_half_done_ones_keep_the_former_certificate);
async fn renewals_arrive_and_half_done_ones_keep_the_former_certificate(proxy: ProxyKind, _: ProxyKind) {
    let scratch = Scratch::new();
    let [first, second, third] = [(); 3].map(|()| Authority::new());
    let mut agent = Agent::dev(&scratch).await;
    let mut certificates = Vec::new();
    let install = async |version: u8, authority: &Authority| {
        for (name, _, script) in WAYS {
            write(&scratch, "new", &authority.issue(&format!("{name}.test")));
            shell(&scratch, &format!("n={version}; {script}")).await.unwrap();
        }
    };
    install(1, &first).await;
    for (name, paths, _) in WAYS {
        certificates.push(entry(&scratch, &agent, name, paths).await);
    }
    for name in ["half", "stale", "stapled"] {
        certificates.push(site(&scratch, &agent, &first, name).await);
    }
    let ports = listeners(&agent, &certificates).await;
    let mut gateway = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;
    gateway.process.expect_complaint("OCSP response is required");
    until_served(ports, "half", &first).await;

    // The relay of an Envoy comes back, and finds the files again.
    let children = |id: &str| fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap_or_default();
    for child in children(&gateway.process.id().to_string()).split_whitespace() {
        shell(&scratch, &format!("for id in {}; do kill -9 $id; done", children(child))).await.unwrap();
    }
    install(2, &second).await;
    until_served(ports, "copied", &second).await;
    // The new relay gets one secret after the other, and can only keep a certificate that it has read.
    until_reported(&agent, &[]).await;

    write(&scratch, "new", &second.issue("half.test"));
    shell(&scratch, "mv new.key half.key; mv new.pem later.pem").await.unwrap();
    write(&scratch, "stale", &issue_with(&second, "stale.test", expire));
    // Only Envoy rejects a certificate that demands OCSP stapling.
    let must_staple = CustomExtension::from_oid_content(&[1, 3, 6, 1, 5, 5, 7, 1, 24], vec![0x30, 3, 2, 1, 5]);
    let demand = |it: &mut CertificateParams| it.custom_extensions.push(must_staple.clone());
    write(&scratch, "stapled", &issue_with(&second, "stapled.test", demand));
    let reports = [("half", "does not belong"), ("stale", "has expired"), ("stapled", "OCSP")];
    let is_envoy = proxy == ProxyKind::Envoy;
    until_reported(&agent, &reports[..2 + usize::from(is_envoy)]).await;
    until_served(ports, "stapled", if is_envoy { &first } else { &second }).await;
    for (name, authority) in WAYS.map(|way| (way.0, &second)).into_iter().chain([("half", &first), ("stale", &first)]) {
        until_served(ports, name, authority).await;
    }

    // A half-done renewal, a rejected one and a missing agent do not hold up other renewals.
    agent.kill();
    write(&scratch, "stapled", &issue_with(&third, "stapled.test", demand));
    install(3, &third).await;
    for (name, ..) in WAYS {
        until_served(ports, name, &third).await;
    }
    until_served(ports, "half", &first).await;
    shell(&scratch, "cp later.pem half.pem").await.unwrap();
    until_served(ports, "half", &second).await;
    until_served(ports, "stapled", if is_envoy { &first } else { &third }).await;
    assert_eq!(gateway.stat("listener_manager.listener_modified").await, 0);
}

#[tokio::test]
#[ignore = "needs certbot and pebble: make nightly"]
async fn the_renewals_of_certbot_arrive() {
    let scratch = Scratch::new();
    let authority = Authority::new();
    let [acme, management] = [free_port(), free_port()];
    write(&scratch, "acme", &authority.issue("127.0.0.1"));
    let settings = json!({ "pebble": {
        "listenAddress": format!("127.0.0.1:{acme}"), "managementListenAddress": format!("127.0.0.1:{management}"),
        "certificate": "acme.pem", "privateKey": "acme.key",
    } });
    fs::write(scratch.path().join("pebble.json"), settings.to_string()).unwrap();
    fs::write(scratch.path().join("ca.pem"), &authority.pem).unwrap();
    let mut pebble = Command::new("pebble");
    // With these settings, pebble neither resolves nor calls the host.
    pebble.envs([("PEBBLE_VA_ALWAYS_VALID", "1"), ("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0")]);
    let _pebble =
        Process::start("pebble", pebble.args(["-config", "pebble.json"]).current_dir(scratch.path()), scratch.path());
    let root = format!("curl -sSf --noproxy '*' --cacert ca.pem -o root.pem https://127.0.0.1:{management}/roots/0");
    until_ok("pebble answers", 10 * SECOND, async || shell(&scratch, &root).await).await;
    let certbot = async |words: &str| {
        let places = format!("--config-dir etc --work-dir work --logs-dir log --server https://127.0.0.1:{acme}/dir");
        shell(&scratch, &format!("no_proxy='*' REQUESTS_CA_BUNDLE=ca.pem certbot {words} -n {places}")).await.unwrap();
    };
    certbot("certonly --webroot -w . -d shop.test --agree-tos --register-unsafely-without-email").await;

    let agent = Agent::dev(&scratch).await;
    let paths = ["etc/live/shop.test/fullchain.pem", "etc/live/shop.test/privkey.pem"];
    let [port, _] = listeners(&agent, &[entry(&scratch, &agent, "shop", paths).await]).await;
    let client = format!(
        "openssl s_client -connect 127.0.0.1:{port} -servername shop.test -CAfile root.pem -verify_return_error"
    );
    let until_current = async || {
        let current = fs::read_to_string(scratch.path().join("etc/live/shop.test/cert.pem")).unwrap();
        let served = async || containing(shell(&scratch, &format!("{client} < /dev/null")).await?, current.trim());
        until_ok("the gateway has the newest certificate", 5 * SECOND, served).await;
        current
    };
    for proxy in [ProxyKind::Own, ProxyKind::Envoy] {
        let _gateway = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;
        let former = until_current().await;
        certbot("renew --force-renewal --no-random-sleep-on-renew").await;
        assert_ne!(until_current().await, former);
        until_reported(&agent, &[]).await;
    }
}
