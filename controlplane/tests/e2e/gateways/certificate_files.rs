//! Certificates in files that a gateway cannot use: only their sites fail, and `weft proxies` names them.

use std::fs;
use std::process::Command;

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};
use serde_json::{Value, json};
use weft_testkit::{
    Agent, Identity, Process, ProxyKind, SECOND, SMALL_ENVOY, Scratch, envoy_binary, envoy_bootstrap, free_port, run,
    until_ok, with_both_proxies,
};

use super::api::inline;
use super::{Authority, Client, containing, shell};

/// What a gateway answers after the handshake, because its listeners have no routes.
pub(super) const SERVED: &str = "HTTP/1.1 404";

/// Each unusable certificate, with the reason in its report.
const UNUSABLE: [(&str, &str); 11] = [
    ("wrong-key", "the private key does not belong to the certificate"),
    ("wrong-order", "the chain is in the wrong order"),
    ("pss", "has an RSA-PSS key"),
    ("short", "is not RSA with 2048"),
    ("encrypted", "the private key is encrypted"),
    ("truncated", "a CERTIFICATE is incomplete"),
    ("missing", "missing.pem: No such file"),
    ("directory", "directory.key: expected a regular file"),
    ("expired", "has expired at 2020-01-01"),
    ("future", "is not valid before 2200-01-01"),
    ("for-clients", "lacks serverAuth"),
];

/// Spoils good files, and gives others the rarer forms of OpenSSL.
const CHANGES: &str = "
    cp good.key wrong-key.key
    cat ca.pem wrong-order.pem > chain; mv chain wrong-order.pem
    openssl req -x509 -newkey rsa-pss -pkeyopt rsa_keygen_bits:1024 -nodes -subj /CN=pss.test -keyout pss.key -out pss.pem
    openssl req -x509 -newkey rsa:1024 -nodes -subj /CN=short.test -keyout short.key -out short.pem
    openssl pkey -in good.key -aes128 -passout pass:secret -out encrypted.key
    head -c 200 ca.pem >> truncated.pem
    rm missing.pem directory.key; mkdir directory.key
    openssl x509 -in trusted.pem -addtrust serverAuth -trustout -out trusted.pem
    sed -i 's/CERTIFICATE/X509 CERTIFICATE/' old-label.pem
    openssl ec -in compressed.key -conv_form compressed -out compressed.key
    openssl req -x509 -key compressed.key -subj /CN=compressed.test -out compressed.pem
    cat ca.pem compressed.pem > trust.pem";

/// Writes `NAME.pem` and `NAME.key`.
pub(super) fn write(scratch: &Scratch, name: &str, identity: &Identity) {
    fs::write(scratch.path().join(format!("{name}.key")), &identity.key).unwrap();
    fs::write(scratch.path().join(format!("{name}.pem")), &identity.chain).unwrap();
}

/// Writes a `file-system-certificate`, and returns the reference to it.
pub(super) async fn entry(scratch: &Scratch, agent: &Agent, name: &str, paths: [&str; 2]) -> Value {
    let [chain, key] = paths.map(|path| scratch.path().join(path));
    let kind = "file-system-certificate";
    agent.write_config(&json!({ "Kind": kind, "Name": name, "Certificate": chain, "PrivateKey": key })).await;
    json!({ "Kind": kind, "Name": name })
}

/// Writes good files for the site `NAME.test`, and their entry.
pub(super) async fn site(scratch: &Scratch, agent: &Agent, authority: &Authority, name: &str) -> Value {
    write(scratch, name, &authority.issue(&format!("{name}.test")));
    entry(scratch, agent, name, [&format!("{name}.pem"), &format!("{name}.key")]).await
}

/// Writes the gateway `edge` with two ports: one listener with all certificates, and a listener for each server name.
pub(super) async fn listeners(agent: &Agent, certificates: &[Value]) -> [u16; 2] {
    let [shared, separate] = [free_port(), free_port()];
    let listener = |name: &Value, port, tls| json!({ "Name": name, "Port": port, "Protocol": "http", "TLS": tls });
    let mut all = vec![listener(&json!("all"), shared, json!({ "Certificates": certificates }))];
    for one in certificates {
        let host = format!("{}.test", one["Name"].as_str().unwrap());
        all.push(listener(&one["Name"], separate, json!({ "ServerName": host, "Certificates": [one] })));
    }
    agent.write_config(&json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": all })).await;
    [shared, separate]
}

pub(super) async fn until_served(ports: [u16; 2], name: &str, authority: &Authority) {
    for port in ports {
        Client { port, host: &format!("{name}.test"), ca: Some(&authority.pem) }.expect("/", "", SERVED).await;
    }
}

/// Waits until `weft proxies` names exactly these certificates, each with its reason.
pub(super) async fn until_reported(agent: &Agent, wanted: &[(&str, &str)]) {
    let matches = |text: String| {
        let reports = || text.split("-certificate:").filter_map(|part| part.split_once(": "));
        let reports = || reports().filter(|(name, _)| !name.contains([' ', '\n']));
        let has_all = wanted.iter().all(|(name, why)| reports().any(|it| it.0 == *name && it.1.contains(why)));
        let is_exact = has_all && reports().all(|(name, _)| wanted.iter().any(|it| it.0 == name));
        if is_exact {
            containing(text.replace("in-step", "in step"), if wanted.is_empty() { "in step" } else { "refused" })
        } else {
            Err(text)
        }
    };
    until_ok("the API has the report", 10 * SECOND, async || {
        matches(agent.get("/v1/weft/proxies?all").await.to_string())
    })
    .await;
    let list = async || matches(run(&["proxies", "--http-addr", &agent.address()]).await.stdout);
    until_ok("the command has the report", 5 * SECOND, list).await;
}

pub(super) fn issue_with(authority: &Authority, host: &str, change: impl Fn(&mut CertificateParams)) -> Identity {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::new([host.to_owned()]).unwrap();
    change(&mut params);
    Identity { chain: params.signed_by(&key, &authority.issuer).unwrap().pem(), key: key.serialize_pem() }
}

pub(super) fn expire(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2020, 1, 1);
}

with_both_proxies!(only_the_sites_of_unusable_certificates_fail_and_are_named);
async fn only_the_sites_of_unusable_certificates_fail_and_are_named(proxy: ProxyKind, _: ProxyKind) {
    let scratch = Scratch::new();
    let authority = Authority::new();
    let agent = Agent::dev(&scratch).await;
    let usable = ["good", "trusted", "old-label", "compressed"];
    let mut certificates = Vec::new();
    for name in UNUSABLE.iter().map(|(name, _)| name).chain(&usable) {
        certificates.push(site(&scratch, &agent, &authority, name).await);
    }
    agent.write_config(&inline("stored", &issue_with(&authority, "stored.test", expire))).await;
    certificates.push(json!({ "Name": "stored" }));
    write(&scratch, "expired", &issue_with(&authority, "expired.test", expire));
    write(&scratch, "future", &issue_with(&authority, "future.test", |it| it.not_before = date_time_ymd(2200, 1, 1)));
    let for_clients = |it: &mut CertificateParams| it.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
    write(&scratch, "for-clients", &issue_with(&authority, "for-clients.test", for_clients));
    fs::write(scratch.path().join("ca.pem"), &authority.pem).unwrap();
    shell(&scratch, CHANGES).await.unwrap();
    let ports = listeners(&agent, &certificates).await;
    let _gateway = proxy.gateway(&scratch, &agent, "api", "edge", free_port(), &[]).await;

    until_served(ports, "good", &authority).await;
    for (name, port) in usable.into_iter().zip(ports.into_iter().cycle()) {
        let curl =
            format!("curl -sSi --http1.1 --noproxy '*' --cacert trust.pem --resolve {name}.test:{port}:127.0.0.1");
        let answer = shell(&scratch, &format!("{curl} https://{name}.test:{port}")).await;
        answer.and_then(|text| containing(text, SERVED)).expect(name);
    }
    for (name, _) in UNUSABLE {
        for port in ports {
            Client { port, host: &format!("{name}.test"), ca: Some(&authority.pem) }
                .get("/", "")
                .await
                .expect_err(name);
        }
    }
    until_reported(&agent, &[&UNUSABLE[..], &[("stored", "has expired")]].concat()).await;

    // A change that does not depend on the certificates counts as enforced.
    let mut listener = agent.get("/v1/config/api-gateway/edge").await;
    listener["Listeners"][0]["MaxRequestHeadersKB"] = json!(32);
    agent.write_config(&listener).await;
    let waited = run(&["proxies", "--wait", "0", "--http-addr", &agent.address()]).await;
    assert_eq!(waited.code, 0, "{}", waited.stdout);

    // The report of the others outlasts a certificate that the gateway accepts.
    agent.write_config(&inline("stored", &authority.issue("stored.test"))).await;
    write(&scratch, "wrong-key", &authority.issue("wrong-key.test"));
    until_served(ports, "wrong-key", &authority).await;
    until_reported(&agent, &UNUSABLE[1..]).await;

    fs::remove_dir(scratch.path().join("directory.key")).unwrap();
    for (name, _) in &UNUSABLE[1..] {
        write(&scratch, name, &authority.issue(&format!("{name}.test")));
    }
    for (name, _) in UNUSABLE {
        until_served(ports, name, &authority).await;
    }
    until_reported(&agent, &[]).await;
}

#[tokio::test]
async fn an_envoy_with_a_printed_bootstrap_loses_only_the_site_of_a_wrong_key() {
    let scratch = Scratch::new();
    let authority = Authority::new();
    let agent = Agent::dev(&scratch).await;
    let mut certificates = Vec::new();
    for name in ["a", "b", "c", "d"] {
        certificates.push(site(&scratch, &agent, &authority, name).await);
    }
    shell(&scratch, "cp a.key b.key; rm c.pem").await.unwrap();
    let ports = listeners(&agent, &certificates).await;
    let address = agent.address();
    let admin = format!("127.0.0.1:{}", free_port());
    let flags =
        ["--gateway", "api", "--register", "--service", "edge", "--http-addr", &address, "--admin-bind", &admin];
    let bootstrap = scratch.path().join("bootstrap.json");
    fs::write(&bootstrap, envoy_bootstrap(&flags).await).unwrap();
    let mut command = Command::new(envoy_binary());
    let mut envoy =
        Process::start("envoy", command.arg("--config-path").arg(bootstrap).args(SMALL_ENVOY), scratch.path());
    envoy.expect_complaint("tls.v3.Secret rejected");

    until_served(ports, "a", &authority).await;
    until_served(ports, "d", &authority).await;
    until_reported(&agent, &[("b", "KEY_VALUES_MISMATCH"), ("c", "c.pem")]).await;
    // New paths that cannot be used leave the former certificate in service.
    entry(&scratch, &agent, "d", ["d.pem", "a.key"]).await;
    until_reported(&agent, &[("b", ""), ("c", ""), ("d", "KEY_VALUES_MISMATCH")]).await;
    until_served(ports, "d", &authority).await;
    for name in ["b", "c", "d"] {
        site(&scratch, &agent, &authority, name).await;
    }
    until_reported(&agent, &[]).await;
    until_served(ports, "b", &authority).await;
    until_served(ports, "c", &authority).await;
}
