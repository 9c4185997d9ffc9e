//! Single setups that work with Consul.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use weft_testkit::{Cluster, Host, Scratch, Server, Setup, binary, in_own_network};

use super::{ADDRESS, home_with, prepare_machine, start, stranger, succeed, weft};

#[tokio::test(flavor = "multi_thread")]
async fn two_datacenters_form_with_certificates_of_their_domain_and_a_server_without_retry_join() {
    let mut cluster = Cluster::start(0);
    let dir = cluster.path().to_owned();
    for command in ["ca create", "cert create --server", "cert create --client", "cert create --server --dc dc2"] {
        succeed(&format!("tls {command} --domain lab"), &dir);
    }
    let flags = |certificate: &str, mut settings: Value| {
        settings["domain"] = json!("lab");
        settings["ca_file"] = json!(dir.join("lab-agent-ca.pem"));
        settings["cert_file"] = json!(dir.join(format!("{certificate}-lab-0.pem")));
        settings["key_file"] = json!(dir.join(format!("{certificate}-lab-0-key.pem")));
        vec!["--hcl".to_owned(), settings.to_string()]
    };

    let first = vec![cluster.address(1)];
    for (number, retry_join) in [(1, Vec::new()), (2, first.clone()), (3, first.clone())] {
        cluster.add(Setup { expect: 3, retry_join, more: flags("dc1-server", json!({})), ..cluster.setup(number) });
    }
    cluster.wait_formed().await;

    let secondary = json!({"datacenter": "dc2", "primary_datacenter": "dc1", "retry_join_wan": first});
    let _secondary = Server::start(Setup { more: flags("dc2-server", secondary), ..cluster.alone(4) }, &dir);
    for (number, certificate) in [(5, "dc1-client"), (6, "dc1-server")] {
        let setup = Setup { is_server: false, more: flags(certificate, json!({})), ..cluster.setup(number) };
        let agent = Server::start(setup, &dir);
        agent.until("/v1/catalog/nodes?dc=dc2", |nodes| nodes[0]["Node"] == "n4").await;
    }
}

#[tokio::test]
async fn a_reload_that_requires_certificates_reports_the_plain_ports_that_stay_open() {
    if !in_own_network() {
        return;
    }
    let scratch = prepare_machine();
    for role in ["server", "client"] {
        let mut settings = json!({
            "server": role == "server", "bootstrap": role == "server", "data_dir": "data",
            "bind_addr": ADDRESS, "client_addr": "0.0.0.0", "ports": {"https": 8501, "dns": -1},
            "ca_file": "../consul-agent-ca.pem",
            "cert_file": format!("../dc1-{role}-consul-0.pem"), "key_file": format!("../dc1-{role}-consul-0-key.pem"),
        });
        let home = home_with(&settings.to_string(), scratch.path());
        let agent = start(&binary(), home.path()).await;
        assert_eq!(stranger::open_ports().await, BTreeSet::from([8500, 8501, 8502, 8503]));

        settings["verify_incoming"] = json!(true);
        fs::write(home.path().join("agent.json"), settings.to_string()).unwrap();
        succeed("agent --config-file agent.json --dry-run", home.path());
        let reloaded = weft("reload", home.path());
        let error = String::from_utf8_lossy(&reloaded.stderr);
        assert!(!reloaded.status.success() && error.contains("ports.http and ports.grpc: restart"), "{error}");
        assert_eq!(stranger::open_ports().await, BTreeSet::from([8500, 8502]));

        drop(agent);
        fs::remove_file(home.path().join("agent.log")).unwrap();
        let _agent = start(&binary(), home.path()).await;
        assert_eq!(stranger::open_ports().await, BTreeSet::new());
        succeed("reload", home.path());
    }
}

#[tokio::test]
async fn a_server_starts_without_a_default_route_and_with_its_log_in_the_data_directory() {
    if !in_own_network() {
        return;
    }
    Host::OWN.neighbour(77);

    let scratch = Scratch::new();
    let settings = json!({
        "server": true, "bootstrap": true, "data_dir": "data", "log_file": "data/consul.log", "pid_file": "data/pid",
    });
    let home = home_with(&settings.to_string(), scratch.path());
    let agent = start(&binary(), home.path()).await;
    assert!(agent.log().contains("Cluster Addr: 10.77.0.1:8300"));
}

#[tokio::test]
async fn validate_reads_the_data_of_a_client_agent_that_has_run() {
    if !in_own_network() {
        return;
    }
    let scratch = prepare_machine();
    let base = json!({"data_dir": "data", "bind_addr": "127.0.0.1"});
    let home = home_with(&base.to_string(), scratch.path());
    let _agent = start(&binary(), home.path()).await;
    succeed("services register --name web", home.path());

    let check_of = |service| json!({"name": "alive", "ttl": "10s", "service_id": service});
    for (key, value, is_valid) in
        [("check", check_of("web"), true), ("check", check_of("wbe"), false), ("datacenter", json!("dc2"), false)]
    {
        let mut settings = base.clone();
        settings[key] = value;
        fs::write(home.path().join("agent.json"), settings.to_string()).unwrap();

        let validated = weft("validate agent.json", home.path());
        assert_eq!(validated.status.success(), is_valid, "{settings}: {validated:?}");
    }
}

#[test]
fn an_invalid_protection_in_an_agents_file_is_refused() {
    let entry = |config| json!({"config_entries": {"bootstrap": [{"kind": "proxy-defaults", "name": "global", "config": config}]}});
    let sidecar = json!({"sidecar_service": {"proxy": {"config": {"caller_address": "locahost"}}}});

    let scratch = Scratch::new();
    for (settings, is_valid, words) in [
        (entry(json!({"revocable_leaves": "flase"})), false, "revocable_leaves is invalid"),
        (entry(json!({"revokable_leaves": true})), true, "did you mean"),
        (json!({"service": {"name": "web", "port": 80, "connect": sidecar}}), false, "caller_address is invalid"),
    ] {
        let home = home_with(&settings.to_string(), scratch.path());
        let validated = weft("validate agent.json", home.path());
        let said = String::from_utf8_lossy(&validated.stderr);
        assert!(validated.status.success() == is_valid && said.contains(words), "{settings}: {said}");
    }
}
