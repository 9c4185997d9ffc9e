//! Files whose meaning in Consul is easy to miss: ports beside `verify_incoming`, 0, and keys that are set twice.

use super::*;

const TLS: &str = r#"ca_file = "a" cert_file = "b" key_file = "c" data_dir = "/nowhere" bind_addr = "127.0.0.1""#;
const EVERYWHERE: &str = r#"client_addr = "0.0.0.0""#;

fn with_tls(text: &str, flags: Flags) -> Config {
    load_files(&[("a.hcl", TLS), ("b.hcl", EVERYWHERE), ("c.hcl", text)], flags).unwrap()
}

fn sockets(endpoint: &Endpoint) -> String {
    let Port::At(port) = endpoint.port else {
        return "off".to_owned();
    };
    endpoint.addresses.iter().map(|address| format!("{address}:{port}")).collect::<Vec<_>>().join(" ")
}

fn plain_sockets(config: &Config) -> [String; 3] {
    [&config.listen.http, &config.listen.grpc, &config.listen.dns].map(sockets)
}

fn warns(config: &Config, words: &str) -> bool {
    config.warnings().iter().any(|warning| warning.contains(words))
}

#[test]
fn an_agent_that_requires_client_certificates_exposes_only_named_plain_ports() {
    let spellings = [
        "verify_incoming = true",
        "Verify_Incoming = \"true\"",
        "verify_incoming_https = true",
        "tls { defaults { verify_incoming = true } }",
        "tls { https { verify_incoming = true } }",
        "tls { grpc { verify_incoming = true } }",
    ];
    let cases = [
        ("ports { http = 0 grpc = 0 dns = 0 https = 8501 }", ["off", "off", "off"]),
        ("ports { http = -1 https = 8501 }", ["off", "127.0.0.1:8502", "0.0.0.0:8600"]),
        ("", ["127.0.0.1:8500", "127.0.0.1:8502", "0.0.0.0:8600"]),
        ("ports { http = 80 grpc = 81 }", ["0.0.0.0:80", "0.0.0.0:81", "0.0.0.0:8600"]),
        (r#"addresses { http = "10.0.0.1" grpc = "10.0.0.1" }"#, ["10.0.0.1:8500", "off", "0.0.0.0:8600"]),
        (r#"client_addr = "10.0.0.1 127.0.0.2" ports { dns = -1 }"#, ["127.0.0.2:8500", "127.0.0.2:8502", "off"]),
    ];
    for spelling in spellings {
        for (ports, expected) in cases {
            for server in [true, false] {
                let config = with_tls(&format!("{spelling} {ports}"), Flags { server, ..Flags::default() });
                assert_eq!(plain_sockets(&config), expected, "{spelling} {ports}");
                assert!(warns(&config, "ports.grpc "), "{spelling} {ports}");
            }
        }
    }
}

#[test]
fn a_flag_names_a_port_or_takes_a_free_one_on_loopback() {
    let flags = Flags { http_port: Some(0), grpc_port: Some(81), ..Flags::default() };
    let config = with_tls("verify_incoming = true ports { http = 80 grpc = 0 }", flags);
    assert_eq!(plain_sockets(&config), ["127.0.0.1:0", "0.0.0.0:81", "0.0.0.0:8600"]);
}

#[test]
fn the_default_port_of_grpc_over_tls_is_no_way_around_client_certificates() {
    for (text, expected) in [
        ("verify_incoming_https = true", "127.0.0.1:8503"),
        ("verify_incoming_https = true ports { grpc_tls = 8503 }", "0.0.0.0:8503"),
        ("verify_incoming = true", "0.0.0.0:8503"),
    ] {
        assert_eq!(sockets(&with_tls(text, Flags::default()).listen.grpc_tls), expected, "{text}");
    }

    let listen = |text| with_tls(text, Flags::default()).listen;
    assert_eq!(listen("verify_incoming_https = true ports { grpc_tls = 0 }").grpc_tls.port, crate::Port::Off);
    assert_eq!(listen("tls { grpc { verify_incoming = true } } ports { https = 0 }").https.port, crate::Port::Off);
}

#[test]
fn other_agents_keep_free_and_default_ports_and_note_them() {
    let config = with_tls("verify_incoming_rpc = true ports { http = 0 }", Flags::default());
    assert_eq!(plain_sockets(&config), ["0.0.0.0:0", "0.0.0.0:8502", "0.0.0.0:8600"]);
    for words in ["ports.http = 0 opens a free port", "ports.grpc is not set", "ports.grpc_tls is not set"] {
        assert!(warns(&config, words), "{words}");
    }
}

#[test]
fn a_connection_limit_of_zero_is_no_limit() {
    let config = with_tls("limits { http_max_conns_per_client = 0 }", Flags::default());
    assert_eq!(config.listen.http_connections_per_client, usize::MAX);
}

#[test]
fn maps_of_several_files_are_merged() {
    let first = r#"dns_config { service_ttl { web = "5s" } } connect { ca_config { leaf_cert_ttl = "2h" } }"#;
    let second = r#"dns_config { service_ttl { db = "9s" } } connect { ca_config { csr_max_per_second = 7 } }"#;
    let config = load_files(&[("a.hcl", first), ("b.hcl", second)], dev()).unwrap();
    assert_eq!(config.dns.service_ttl.0.len(), 2);
    assert_eq!(config.ca.config.len(), 2);
}

#[test]
fn a_repeated_block_is_reported_with_its_second_place() {
    let json = "{\"acl\": {\"enabled\": true},\n \"acl\": {\"default_policy\": \"deny\"}}";
    let hcl = "tls {\nhttps { }\nhttps { }\n}\nservice { name = \"a\" }\nservice { name = \"b\" }";
    assert_eq!(
        faults(&[("a.json", json), ("b.hcl", hcl), ("c.hcl", "acl = [{}, {}]")], dev()),
        [
            "a.json: acl: is set twice, here and at line 2, column 2: merge the two blocks",
            "b.hcl: tls.https: is set twice, here and at line 3, column 1: merge the two blocks",
            "c.hcl: acl: expected a block, found a list of 2",
        ]
    );
}

#[test]
fn an_older_key_that_contradicts_its_successor_is_noted() {
    let config = with_tls(r#"acl { default_policy = "deny" } acl_default_policy = "allow""#, Flags::default());
    assert!(warns(&config, "acl_default_policy and acl.default_policy"));
}

#[test]
fn a_service_with_the_id_of_the_server_is_noted() {
    let config = load_files(&[("a.hcl", r#"service { name = "consul" }"#)], dev()).unwrap();
    assert!(warns(&config, "replaces this server's own entry"));
}

#[test]
fn one_mistake_causes_one_error() {
    for text in
        ["data_dir = '/nowhere'", r#"data_dir = "/nowhere" encrypt = "x" ca_file = "a" auto_encrypt { tls = true }"#]
    {
        let found = faults(&[("a.hcl", text)], Flags::default());
        assert_eq!(found.len(), 1, "{found:?}");
    }
}
