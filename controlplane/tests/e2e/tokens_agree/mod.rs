//! The built-in proxy decides about JSON Web Tokens as Envoy does. Two instances of one service, one behind each proxy, get
//! the same requests. The statuses must be equal, and so must the requests that reach the application.
//!
//! The long test prints its seed, and `WEFT_SEED=N` replays it.

mod draw;

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use weft_jwt::Signer;

use crate::intentions_agree::generator;
use draw::{Draw, PROVIDERS, claims};
use weft_testkit::{Agent, Backend, Handshake, Identity, SECOND, Scratch, Sidecar, Xds, callee, free_port, until_ok};

/// The headers that the proxies may add or remove.
const HEADERS: [&str; 7] = ["authorization", "x-token", "cookie", "x-role", "x-claim", "x-deep", "x-payload"];

/// The status of a response, and the request as the application has received it.
type Outcome = (u16, Value);

/// The service `api` behind both proxies.
struct Pair {
    /// Envoy and the built-in proxy, each with its public port and a connection to it.
    proxies: [(Sidecar, u16, Option<Handshake>); 2],
    caller: Identity,
    /// The key of the provider `marker`, whose issuer shows that a proxy has the newest providers.
    marker: Signer,
    writes: u32,
    _backend: Backend,
    agent: Agent,
    _scratch: Scratch,
}

/// Responds with the path, the query parameters and the headers of a request. Envoy sorts the parameters when it removes one.
fn echo(head: http::request::Parts, _: Bytes) -> Response<Full<Bytes>> {
    let mut query: Vec<_> = head.uri.query().into_iter().flat_map(|query| query.split('&')).collect();
    query.sort_unstable();
    let mut seen = json!({ "path": head.uri.path(), "query": query });
    for name in HEADERS.into_iter().filter(|name| head.headers.contains_key(*name)) {
        let lines = head.headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
        seen[name] = json!(lines.collect::<Vec<_>>().join(","));
    }
    Response::new(Full::from(seen.to_string()))
}

/// The entry of a provider with these keys and further fields.
fn provider(name: &str, keys: &[Value], mut more: Value) -> Value {
    let set = STANDARD.encode(json!({ "keys": keys }).to_string());
    (more["Kind"], more["Name"]) = (json!("jwt-provider"), json!(name));
    more["JSONWebKeySet"] = json!({ "Local": { "JWKS": set } });
    more
}

impl Pair {
    async fn start() -> Self {
        let scratch = Scratch::new();
        let agent = Agent::dev(&scratch).await;
        let backend = Backend::answering(echo).await;
        agent.write_config(&json!({ "Kind": "service-defaults", "Name": "api", "Protocol": "http" })).await;
        let allow = |path: String, jwt: Value| json!({ "Action": "allow", "HTTP": { "PathExact": path }, "JWT": { "Providers": [jwt] } });
        let mut permissions = vec![json!({ "Action": "allow", "HTTP": { "PathExact": "/open" } })];
        for name in PROVIDERS.into_iter().chain(["marker"]) {
            agent.write_config(&provider(name, &[], json!({}))).await;
            let with = |path: Value| json!({ "Name": name, "VerifyClaims": [{ "Path": path, "Value": "admin" }] });
            permissions.push(allow(format!("/{name}"), json!({ "Name": name })));
            permissions.push(allow(format!("/{name}/role"), with(json!(["role"]))));
            permissions.push(allow(format!("/{name}/deep"), with(json!(["deep", "er"]))));
        }
        permissions.push(json!({ "Action": "deny", "HTTP": { "PathPrefix": "/" } }));
        agent.permit("web", "api", &json!(permissions)).await;
        let first = free_port();
        let second = free_port();
        agent.register(&callee("api", "api-1", backend.port, first)).await;
        agent.register(&callee("api", "api-2", backend.port, second)).await;
        let proxies = [
            (Sidecar::sidecar_for(&scratch, &agent, "api-1", Xds::Delta).await, first, None),
            (Sidecar::built_in_sidecar_for(&scratch, &agent, "api-2").await, second, None),
        ];
        let caller = Identity::of_service(&agent, "web").await;
        Self { proxies, caller, marker: Signer::new("marker"), writes: 0, _backend: backend, agent, _scratch: scratch }
    }

    /// Writes providers, and waits until both proxies have them.
    async fn configure(&mut self, providers: &[Value]) {
        self.writes += 1;
        let issuer = self.writes.to_string();
        let more = json!({ "Issuer": issuer, "Locations": [{ "Header": { "Name": "x-marker" } }] });
        for entry in providers.iter().chain([&provider("marker", &[self.marker.jwk()], more)]) {
            self.agent.write_config(entry).await;
        }
        let line = format!("x-marker: {}", self.marker.sign(&claims(&issuer)));
        until_ok(&format!("both proxies have {providers:?}"), 5 * SECOND, async || {
            match self.ask_each("/marker", std::slice::from_ref(&line)).await {
                [(200, _), (200, _)] => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }

    async fn ask_each(&mut self, target: &str, lines: &[String]) -> [Outcome; 2] {
        let lines: String = lines.iter().map(|line| format!("{line}\r\n")).collect();
        let request = format!("GET {target} HTTP/1.1\r\nhost: api\r\n{lines}\r\n");
        let mut outcomes = Vec::new();
        for (_, port, open) in &mut self.proxies {
            let mut connection = match open.take() {
                Some(connection) => connection,
                None => Handshake::dial_for(*port, &self.caller, "http/1.1").await.unwrap(),
            };
            let response = connection.request(request.as_bytes()).await.unwrap();
            let (head, body) = response.split_once("\r\n\r\n").unwrap();
            *open = (!head.contains("connection: close")).then_some(connection);
            outcomes.push((head[9..12].parse().unwrap(), serde_json::from_str(body).unwrap_or_default()));
        }
        outcomes.try_into().unwrap()
    }

    /// The outcome of a request, which must be the same with both proxies. `about` describes the providers.
    async fn ask(&mut self, target: &str, lines: &[String], about: &str) -> Outcome {
        let [envoy, own] = self.ask_each(target, lines).await;
        assert_eq!(envoy, own, "Envoy and the built-in proxy differ: {target} {lines:#?}\n{about}");
        envoy
    }

    async fn status(&mut self, path: &str, token: &str) -> u16 {
        self.ask(path, &[format!("authorization: Bearer {token}")], "").await.0
    }
}

#[tokio::test]
async fn both_proxies_make_the_right_decisions_about_tokens() {
    let mut pair = Pair::start().await;
    let rsa = Signer::of_kind("rsa", "RS256");
    let secret = Signer::of_kind("secret", "HS256");
    let bearer = json!({ "Header": { "Name": "Authorization", "ValuePrefix": "Bearer " } });
    let first = json!({ "Issuer": "a", "Audiences": ["https://api/"], "ClaimHeaders": [{ "Claim": "role", "Header": "x-role" }],
        "Locations": [bearer, { "QueryParam": { "Name": "token" } }] });
    let second = provider("b", &[secret.jwk()], json!({ "Issuer": "b" }));
    pair.configure(&[provider("a", &[json!({ "kty": 1 }), rsa.jwk()], first.clone()), second]).await;
    let with = |name: &str, value: Value| {
        let mut claims = claims("a");
        claims[name] = value;
        rsa.sign(&claims)
    };
    let good = with("role", json!(["admin", "???"]));
    let symmetric = secret.sign(&claims("b"));
    for (path, token, wanted) in [
        ("/a/role", good.clone(), 200),
        ("/a", rsa.sign_as(&json!({ "alg": "RS512", "kid": "rsa" }), &claims("a")), 401),
        ("/a", with("nbf", json!("4000000000")), 401),
        ("/a", with("aud", json!("https://api")), 200),
        ("/a", with("aud", json!("other")), 403),
        // Both providers have their tokens in the same header.
        ("/b", symmetric.clone(), 200),
        ("/a", symmetric.clone(), 403),
        ("/open", secret.sign(&claims("a")), 401),
    ] {
        assert_eq!(pair.status(path, &token).await, wanted, "{path} {token}");
    }
    let seen = json!({ "path": "/a", "query": ["b=1"], "x-role": STANDARD.encode(r#"["admin","???"]"#) });
    assert_eq!(pair.ask(&format!("/a?token={good}&b=1"), &["x-role: root".to_owned()], "").await, (200, seen));
    let dump = pair.proxies[1].0.config_dump().await.to_string();
    assert!(dump.contains("jwt_authn") && !dump.contains(&symmetric), "the admin interface shows a token");

    // Keys that are withdrawn verify nothing, and the other provider goes on.
    for keys in [&[][..], &[json!({ "kty": "RSA" })]] {
        pair.configure(&[provider("a", keys, first.clone())]).await;
        assert_eq!([pair.status("/a", &good).await, pair.status("/b", &symmetric).await], [401, 200]);
    }
}

async fn agree(rounds: usize, generator: StdRng) {
    let mut pair = Pair::start().await;
    let mut draw = Draw::new(generator);
    let mut statuses = BTreeMap::<u16, usize>::new();
    for _ in 0..rounds {
        let providers = PROVIDERS.map(|name| draw.provider(name));
        pair.configure(&providers.each_ref().map(|drawn| provider(drawn.name, &drawn.keys, drawn.fields.clone())))
            .await;
        let about = format!("{providers:?}");
        for _ in 0..60 {
            let (target, lines) = draw.request(&providers);
            let (status, _) = pair.ask(&target, &lines, &about).await;
            *statuses.entry(status).or_default() += usize::from(!target.starts_with("/open"));
        }
    }
    assert!([200, 401, 403].iter().all(|status| statuses.get(status) > Some(&rounds)), "{statuses:?}");
}

#[tokio::test]
async fn the_built_in_proxy_agrees_with_envoy_about_random_tokens() {
    agree(15, StdRng::seed_from_u64(1)).await;
}

#[tokio::test]
#[ignore = "takes a minute: make nightly"]
async fn the_built_in_proxy_agrees_with_envoy_about_many_random_tokens() {
    agree(300, generator()).await;
}
