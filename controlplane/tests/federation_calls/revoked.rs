//! Both proxies refuse a copied key after the deletion of its token, among many revocations and without the primary.

use std::net::SocketAddr;

use futures::future::join_all;
use serde_json::{Value, json};
use weft_testkit::{
    Backend, Clock, Datacenter, Federation, Handshake, Identity, Protocol, ProxyKind, SECOND, Scratch, Sidecar,
    Upstream, binary, free_port, until, until_ok,
};

const ROOT: &str = "8f6a1c52-4a3e-4c0b-9d55-6f1f0a7b3c21";
const REVOCATIONS: &str = "/v1/weft/ca/revocations";

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_ends_the_calls_of_its_key_and_of_no_other() {
    let federation = Federation::new().await;
    let acl = format!(r#"acl {{ enabled = true, tokens {{ initial_management = "{ROOT}", default = "{ROOT}" }} }}"#);
    let mut dc1 = federation.datacenter(1, &acl);
    let mut dc2 = federation.datacenter(2, &format!("{acl}\nretry_join_wan = [\"{}\"]", dc1.address));
    dc1.wait_federated(2).await;
    dc2.wait_federated(2).await;

    for (service, protocol) in [("api", Protocol::Http), ("db", Protocol::Tcp), ("shop", Protocol::Http)] {
        dc2.define(service, protocol).await;
    }
    let api = Called::start(&mut dc2, "api", Protocol::Http, ProxyKind::Envoy).await;
    let db = Called::start(&mut dc2, "db", Protocol::Tcp, ProxyKind::Envoy).await;
    let shop = Called::start(&mut dc1, "shop", Protocol::Http, ProxyKind::Own).await;
    dc2.start_caller("front", ProxyKind::Envoy, &[Upstream::new("api", Protocol::Http, "", "none")]).await;

    let other = Key::issue(&dc2, true).await;
    let mut of_other = [api.open(&other).await, db.open(&other).await, shop.open(&other).await];

    // Routine deletions of global tokens, whose leaves only the secondary knows.
    let keys = join_all((0..20).map(|_| Key::issue(&dc2, false))).await;
    let mut of_deleted = [api.open(&keys[0]).await, shop.open(&keys[0]).await];
    join_all(keys.iter().map(|key| key.delete(&dc1))).await;

    let report = until_enforced(&dc1).await;
    assert_eq!(report["Revocations"].as_array().unwrap().len(), keys.len());
    assert_eq!(report["KeepConnections"], keys.len());
    let envoys = ["api", "db"].map(|service| format!("{service}-sidecar-proxy on s2 in dc2"));
    assert_eq!(report["KeepConnectionsAt"], json!(envoys));
    assert_eq!(report["AcceptRevokedServers"], json!(["front-sidecar-proxy on s2 in dc2"]));
    assert!(api.call(&mut of_deleted[0]).await.is_err() && shop.call(&mut of_deleted[1]).await.is_err());
    for (called, connection) in [&api, &db, &shop].into_iter().zip(&mut of_other) {
        called.call(connection).await.unwrap();
        for key in &keys {
            assert!(called.try_open(key).await.is_err());
        }
    }

    for (datacenter, service) in [(&dc2, "api"), (&dc2, "db"), (&dc1, "shop")] {
        let path = format!("/v1/weft/refusals?to={service}");
        let refusals = datacenter.server.until(&path, |answer| answer["Recent"][0]["From"] == "web").await;
        assert_eq!(refusals["Recent"][0]["Rule"], "certificate", "{refusals}");
    }

    // Among these holders, every byte value occurs in Envoy's script.
    let item =
        |number: u32| json!({"AccessorID": format!("00000000-0000-4000-8000-{number:012}"), "Services": ["web"]});
    let items = Value::from_iter((0..400).map(item)).to_string();
    dc1.server.api().ok("PUT", &format!("{REVOCATIONS}?close-streams=false"), &items).await.unwrap();
    until_enforced(&dc1).await;
    for key in &keys {
        assert!(api.try_open(key).await.is_err());
    }

    // A theft while the primary is down.
    let stolen = Key::issue(&dc2, true).await;
    let mut to_db = db.open(&stolen).await;
    dc1.kill_server();
    let (code, report) =
        dc2.weft(&format!("acl token delete --id {} --close-streams=false --wait --timeout 2s", stolen.accessor)).await;
    assert!(code == 2 && report.contains("as soon as the primary dc1"), "{report}");
    until_ok("the connection is closed", 20 * SECOND, async || db.call(&mut to_db).await.map_or(Ok(()), Err)).await;
    assert!(api.try_open(&stolen).await.is_err() && db.try_open(&stolen).await.is_err());
    api.call(&mut of_other[0]).await.unwrap();

    dc1.restart_server().await;
    until_enforced(&dc2).await;
    assert!(shop.try_open(&stolen).await.is_err());
    shop.call(&mut of_other[2]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_envoy_without_lua_refuses_a_revoked_proxy_and_commands_name_that() {
    let federation = Federation::new().await;
    let scratch = Scratch::new();
    let tokens = format!(r#"tokens {{ initial_management = "{ROOT}", default = "{ROOT}" }}"#);
    let dc1 = federation.datacenter(1, &format!(r#"acl {{ enabled = true, default_policy = "deny", {tokens} }}"#));
    dc1.server.get("/v1/agent/connect/ca/leaf/web").await;
    assert_eq!(dc1.weft("intention create web db").await.0, 0);

    let backend = Backend::tcp("db").await;
    let db = Called { address: format!("{}:{}", dc1.address, free_port()).parse().unwrap(), protocol: Protocol::Tcp };
    let to_db = json!([{"DestinationName": "db", "LocalBindPort": free_port()}]);
    for (name, port, upstreams) in [("db", db.address.port(), json!([])), ("web", free_port(), to_db)] {
        let config = json!({"bind_address": dc1.address});
        let proxy = json!({"LocalServiceAddress": "127.0.0.1", "Upstreams": upstreams, "Config": config});
        let sidecar = json!({"SidecarService": {"Port": port, "Proxy": proxy}});
        dc1.put("/v1/agent/service/register", &json!({"Name": name, "Port": backend.port, "Connect": sidecar})).await;
    }

    let agent = dc1.server.setup.http_address();
    let no_lua = ["--disable-extensions", "envoy.string_matcher/envoy.string_matcher.lua"];
    let flags = ["--sidecar-for", "db", "--http-addr", &agent];
    let _envoy = Sidecar::envoy_with_arguments(&binary(), scratch.path(), "db", &flags, &no_lua);

    // So many holders need groups of rules.
    let item =
        |number: u32| json!({"AccessorID": format!("00000000-0000-4000-8000-{number:012}"), "Services": ["web"]});
    dc1.put(REVOCATIONS, &Value::from_iter((0..600).map(item))).await;

    for (expected_code, expected) in
        [(0, "revoked certificate themselves: web-sidecar"), (2, "its own token is revoked")]
    {
        let key = Key::issue(&dc1, true).await;
        let flags = ["--sidecar-for", "web", "--http-addr", &agent, "--token", &key.secret, "--state-dir", ""];
        let web = Sidecar::own(scratch.path(), "web", free_port(), &flags);
        web.wait_live().await;
        db.open(&key).await;

        let timeout = if expected_code == 0 { "60s" } else { "2s" };
        let (code, report) =
            dc1.weft(&format!("acl token delete --id {} --wait --timeout {timeout}", key.accessor)).await;
        assert!(code == expected_code && report.contains(expected), "{report}");
        assert!(code != 0 || db.try_open(&key).await.is_err());
        let (_, diagnosis) = dc1.weft("troubleshoot web db").await;
        assert!(diagnosis.contains("has a revoked certificate"), "{diagnosis}");

        // The next proxy admits its own service, and never learns of the revocation.
        assert_eq!(dc1.weft("intention create --replace web web").await.0, 0);
    }
}

#[tokio::test]
async fn a_revocation_keeps_its_services_when_the_certificate_of_a_link_expires() {
    let Some(clock) = Clock::in_own_process() else { return };
    let federation = Federation::new().await;
    let acl = format!(r#"acl {{ enabled = true, tokens {{ initial_management = "{ROOT}", default = "{ROOT}" }} }}"#);
    let dc1 = federation.datacenter(1, &acl);
    let dc2 = federation.datacenter(2, &format!("{acl}\nretry_join_wan = [\"{}\"]", dc1.address));
    dc1.wait_federated(2).await;
    dc2.wait_federated(2).await;
    let key = Key::issue(&dc2, false).await;

    // The first certificates of the servers expire after 48 hours.
    clock.set_offset(25 * 3600);
    for server in [&dc1.server, &dc2.server] {
        let has_renewed = async || server.process.log().contains("renewed the certificate of the server port");
        until("the server renews its certificate", 5 * SECOND, has_renewed).await;
    }
    clock.set_offset(50 * 3600);

    key.delete(&dc1).await;
    assert_eq!(dc1.server.get(REVOCATIONS).await["Revocations"][0]["Services"], json!(["web"]));
}

async fn until_enforced(datacenter: &Datacenter) -> Value {
    datacenter.server.until(&format!("{REVOCATIONS}?wait=1s"), |report| report["NotKnown"] == json!([])).await
}

/// A key of the service `web`, and its token.
struct Key {
    accessor: String,
    secret: String,
    identity: Identity,
}

impl Key {
    async fn issue(datacenter: &Datacenter, is_local: bool) -> Self {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let body = json!({"Local": is_local, "ServiceIdentities": [{"ServiceName": "web"}]}).to_string();
        let token = datacenter.server.try_send("PUT", "/v1/acl/token", &body).await.unwrap().json();
        let leaf =
            datacenter.server.get(&format!("/v1/agent/connect/ca/leaf/web?token={}", text(&token["SecretID"]))).await;
        let identity = Identity { chain: text(&leaf["CertPEM"]), key: text(&leaf["PrivateKeyPEM"]) };
        Self { accessor: text(&token["AccessorID"]), secret: text(&token["SecretID"]), identity }
    }

    async fn delete(&self, datacenter: &Datacenter) {
        datacenter.server.api().ok("DELETE", &format!("/v1/acl/token/{}", self.accessor), "").await.unwrap();
    }
}

/// The public listener of a sidecar.
struct Called {
    address: SocketAddr,
    protocol: Protocol,
}

impl Called {
    async fn start(datacenter: &mut Datacenter, name: &str, protocol: Protocol, proxy: ProxyKind) -> Self {
        datacenter.start_service_with(name, protocol, proxy, name).await;
        let sidecar = datacenter.server.get(&format!("/v1/agent/service/{name}-sidecar-proxy")).await;
        Self { address: format!("{}:{}", datacenter.address, sidecar["Port"]).parse().unwrap(), protocol }
    }

    async fn open(&self, key: &Key) -> Handshake {
        until_ok("the key is admitted", 20 * SECOND, async || self.try_open(key).await).await.0
    }

    async fn try_open(&self, key: &Key) -> Result<Handshake, String> {
        let mut connection = Handshake::dial_at(self.address, &key.identity).await?;
        self.call(&mut connection).await?;
        Ok(connection)
    }

    async fn call(&self, connection: &mut Handshake) -> Result<String, String> {
        if matches!(self.protocol, Protocol::Tcp) {
            return connection.exchange(b"hello\n").await;
        }
        let response = connection.request(b"GET / HTTP/1.1\r\nhost: called\r\n\r\n").await?;
        if response.starts_with("HTTP/1.1 200") { Ok(response) } else { Err(response) }
    }
}
