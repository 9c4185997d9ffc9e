//! Sealed secrets in a federation: the keys of inline certificates, which gateways get in clear text, and ACL tokens.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use weft_testkit::{Cluster, ProxyKind, Server, Sidecar, free_port, until_ok};

use super::{ACLS, SECOND, datacenter, ok, send, until};
use crate::sealing::{files, key_file, ring, sealed_by};

fn certificate(name: &str) -> Value {
    let made = rcgen::generate_simple_self_signed(vec![format!("{name}.test")]).unwrap();
    let chain = made.cert.pem();
    let key = made.signing_key.serialize_pem();
    json!({"Kind": "inline-certificate", "Name": name, "Certificate": chain, "PrivateKey": key})
}

/// The files of a server that contain the private part of an entry's key.
fn files_with_key(server: &Server, entry: &Value) -> Vec<PathBuf> {
    let secret = &entry["PrivateKey"].as_str().unwrap().lines().nth(2).unwrap()[..24];
    let contains = |file: &PathBuf| String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).contains(secret);
    files(&server.setup.data_dir).into_iter().filter(contains).collect()
}

async fn restart(server: &mut Server) {
    server.terminate().await;
    server.restart();
    server.wait_healthy(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_certificates_are_sealed_in_all_datacenters_and_open_only_with_the_key_of_the_primary() {
    let mut cluster = Cluster::start(0);
    let hcl = "primary_datacenter = \"dc1\"\nhttp_config { reveal_certificate_keys = true }";
    for (number, name) in [(1, "dc1"), (2, "dc2")] {
        cluster.add(datacenter(&cluster, number, name, hcl));
    }
    for server in &cluster.servers {
        until(server, "/v1/agent/connect/ca/roots", |roots| roots["Roots"][0].is_object()).await;
    }
    let old = certificate("old");
    let new = certificate("new");
    ok(&cluster.servers[1], "PUT", "/v1/config", &old).await;
    for server in &cluster.servers {
        until(server, "/v1/config/inline-certificate/old", Value::is_object).await;
        assert!(!files_with_key(server, &old).is_empty(), "the search finds a key in clear text");
    }

    // Each datacenter gets a sealing key of its own.
    let of_primary = cluster.path().join("primary.key");
    fs::rename(key_file(&cluster, &[1]), &of_primary).unwrap();
    let of_secondary = key_file(&cluster, &[2]);
    for (server, file) in cluster.servers.iter_mut().zip([of_primary, of_secondary]) {
        server.setup = sealed_by(server.setup.clone(), &file);
        restart(server).await;
    }
    let primary = &cluster.servers[0];
    let secondary = &cluster.servers[1];
    let set = |entry: &Value| json!([{"Config": {"Verb": "set", "Entry": entry}}]);
    ok(primary, "PUT", "/v1/txn", &set(&new)).await;
    assert_eq!(files_with_key(primary, &new), Vec::<PathBuf>::new());
    for server in [primary, secondary] {
        let is_erased = async || {
            let found = files_with_key(server, &old);
            let is_done = server.log().contains("all stored secrets are sealed");
            if is_done && found.is_empty() { Ok(()) } else { Err(format!("{found:?}")) }
        };
        until_ok("no file has the key", 40 * SECOND, is_erased).await;
    }
    for entry in [&old, &new] {
        let path = format!("/v1/config/inline-certificate/{}", entry["Name"].as_str().unwrap());
        let stored = ok(primary, "GET", &path, &Value::Null).await;
        assert_eq!(stored["PrivateKey"], entry["PrivateKey"]);
        assert_eq!(ok(primary, "PUT", "/v1/txn?dry-run", &set(entry)).await["Changes"], json!([]));
        ok(primary, "PUT", "/v1/config", entry).await;
        assert_eq!(ok(primary, "GET", &path, &Value::Null).await, stored);
    }

    let port = free_port();
    let tls = json!({"Certificates": [{"Name": "old"}, {"Name": "new"}]});
    let listener = json!({"Name": "https", "Port": port, "Protocol": "http", "TLS": tls});
    ok(secondary, "PUT", "/v1/config", &json!({"Kind": "api-gateway", "Name": "edge", "Listeners": [listener]})).await;
    let gateway = json!({"Kind": "api-gateway", "Name": "edge", "Address": "127.0.0.1"});
    ok(secondary, "PUT", "/v1/agent/service/register", &gateway).await;
    let gateway =
        Sidecar::start_gateway(ProxyKind::Own.varied(), cluster.path(), "edge", &secondary.setup.address).await;
    let lacks = format!("lacks the sealing key {}", ring(1).first_id().unwrap());
    for path in ["/v1/config/api-gateway/edge", "/v1/weft/proxies"] {
        until(secondary, path, |answer| answer.to_string().contains(&lacks)).await;
    }
    let (status, text) = send(secondary, "GET", "/v1/config/inline-certificate/old", &Value::Null).await;
    assert!(status == 200 && text.contains(r#""PrivateKey":"hidden""#), "{status} {text}");
    assert!(tokio::net::TcpStream::connect(("127.0.0.1", port)).await.is_err(), "the port is closed");

    key_file(&cluster, &[2, 1]);
    restart(&mut cluster.servers[1]).await;
    for name in ["old.test", "new.test"] {
        let serves = async || {
            Some(gateway.certificates().await.to_string()).filter(|all| all.contains(name)).ok_or_else(String::new)
        };
        until_ok("the gateway has accepted the certificate with its key", 20 * SECOND, serves).await;
    }
    for entry in [&old, &new] {
        assert_eq!(files_with_key(&cluster.servers[1], entry), Vec::<PathBuf>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_token_of_a_secondary_reads_no_global_secret() {
    let mut cluster = Cluster::start(0);
    let key = key_file(&cluster, &[1]);
    let revealing =
        format!("--hcl=acl {{ reveal_secrets = true }} connect {{ ca_seal_key_file = \"{}\" }}", key.display());
    for (number, name) in [(1, "dc1"), (2, "dc2")] {
        let mut setup = datacenter(&cluster, number, name, &format!("primary_datacenter = \"dc1\"\n{ACLS}"));
        setup.more.push(revealing.clone());
        cluster.add(setup);
    }
    let [dc1, dc2] = &cluster.servers[..] else { panic!("two servers") };
    until(dc2, "/v1/connect/ca/roots", |roots| roots["Roots"][0].is_object()).await;
    until(dc2, "/v1/acl/token/self", Value::is_object).await;

    let manager = |is_local: bool| json!({"Local": is_local, "Policies": [{"Name": "global-management"}]});
    let global = ok(dc1, "PUT", "/v1/acl/token", &manager(false)).await;
    let other_global = ok(dc1, "PUT", "/v1/acl/token", &manager(false)).await;
    let local = ok(dc2, "PUT", "/v1/acl/token", &manager(true)).await;
    let other_local = ok(dc2, "PUT", "/v1/acl/token", &manager(true)).await;

    for (reader, token, is_shown) in
        [(&other_global, &global, true), (&other_local, &local, true), (&local, &global, false)]
    {
        let accessor = token["AccessorID"].as_str().unwrap();
        let secret = reader["SecretID"].as_str().unwrap();
        let read = dc2.get(&format!("/v1/acl/token/{accessor}?token={secret}")).await;
        assert_eq!(read["SecretID"] == token["SecretID"], is_shown, "{reader} reads {read}");
    }
}
