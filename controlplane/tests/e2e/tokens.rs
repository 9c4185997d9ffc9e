//! JSON Web Tokens in intentions, verified by real proxies with keys that the leader fetches.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use weft_jwt::Signer;
use weft_testkit::{BuiltInProxy, Http1, Mesh, Plan, Protocol, SECOND, until_ok};

use crate::built_in_proxy::upgraded;

/// An issuer of tokens with an endpoint for its public keys.
struct Issuer {
    url: String,
    /// The response of the endpoint; `None`: status 500.
    keys: Arc<Mutex<Option<Value>>>,
    task: JoinHandle<()>,
}

impl Issuer {
    async fn start(signer: &Signer) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/keys", listener.local_addr().unwrap());
        let keys = Arc::new(Mutex::new(Some(signer.key_set())));
        let served = Arc::clone(&keys);
        let task = tokio::spawn(async move {
            loop {
                let stream = TokioIo::new(listener.accept().await.unwrap().0);
                let served = Arc::clone(&served);
                let answer = service_fn(move |_: Request<Incoming>| {
                    let keys = served.lock().unwrap().clone();
                    let status = if keys.is_some() { 200 } else { 500 };
                    let body = Full::new(Bytes::from(keys.unwrap_or_default().to_string()));
                    async move { Ok::<_, Infallible>(Response::builder().status(status).body(body).unwrap()) }
                });
                // The leader may close its connection at any time.
                tokio::spawn(async move { drop(http1::Builder::new().serve_connection(stream, answer).await) });
            }
        });
        Self { url, keys, task }
    }
}

impl Drop for Issuer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn claims(more: &Value) -> Value {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let mut claims = json!({ "iss": "https://issuer.test", "aud": "api", "exp": now + 600 });
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    claims
}

/// The status of the response to a request with this token.
async fn status(client: &mut Http1, path: &str, token: &str) -> u16 {
    let bearer = format!("Bearer {token}");
    let headers = [("authorization", bearer.as_str())];
    client.send("GET", path, if token.is_empty() { &[] } else { &headers }).await.unwrap().status
}

async fn until_status(mesh: &Mesh, path: &str, token: &str, wanted: u16) {
    until_ok(&format!("status {wanted}"), 5 * SECOND, async || {
        match status(&mut Http1::to(mesh.upstream), path, token).await {
            found if found == wanted => Ok(()),
            other => Err(format!("status {other}")),
        }
    })
    .await;
}

async fn intentions_need_tokens(own: BuiltInProxy) {
    let mesh = Plan::of(Protocol::Http).denying().with_built_in(own).start().await;
    let old = Signer::new("old");
    let new = Signer::new("new");
    let issuer = Issuer::start(&old).await;
    let mut provider = json!({ "Kind": "jwt-provider", "Name": "okta", "Issuer": "https://issuer.test", "Audiences": ["api"],
        "JSONWebKeySet": { "Remote": { "URI": issuer.url, "CacheDuration": "1s" } },
        "ClaimHeaders": [{ "Claim": "role", "Header": "x-role" }] });
    mesh.agent.write_config(&provider).await;
    let admins = json!({ "Providers": [{ "Name": "okta", "VerifyClaims": [{ "Path": ["role"], "Value": "admin" }] }] });
    mesh.agent
        .write_config(
            &json!({ "Kind": "service-intentions", "Name": "api", "Sources": [{ "Name": "web", "Permissions": [
            { "Action": "allow", "HTTP": { "PathPrefix": "/admin" }, "JWT": admins },
            { "Action": "allow", "HTTP": { "PathPrefix": "/user" }, "JWT": { "Providers": [{ "Name": "okta" }] } },
            { "Action": "allow", "HTTP": { "PathRegex": "/(ws)?" } },
        ] }] }),
        )
        .await;
    let admin = old.sign(&claims(&json!({ "role": "admin" })));
    let user = old.sign(&claims(&json!({ "role": "user" })));
    // Before, `web` could send all requests.
    until_status(&mesh, "/admin", "", 403).await;
    until_status(&mesh, "/admin", &admin, 200).await;
    let mut websocket = upgraded(mesh.upstream).await.unwrap();
    let mut client = Http1::to(mesh.upstream);
    for (path, token, wanted) in [
        ("/", "", 200),
        ("/", user.as_str(), 200),
        ("/admin", "", 403),
        ("/admin", user.as_str(), 403),
        ("/user", user.as_str(), 200),
        ("/user", "", 403),
        ("/user", "a.b.c", 401),
        ("/user", &new.sign(&claims(&json!({}))), 401),
        ("/user", &old.sign(&claims(&json!({ "exp": 1 }))), 401),
        ("/user", &old.sign(&claims(&json!({ "iss": "other" }))), 401),
        ("/user", &old.sign(&claims(&json!({ "aud": "other" }))), 403),
    ] {
        assert_eq!(status(&mut client, path, token).await, wanted, "{path} {token}");
    }

    // New keys reach the proxies, and close no connection.
    *issuer.keys.lock().unwrap() = Some(new.key_set());
    let renewed = new.sign(&claims(&json!({ "role": "admin" })));
    until_status(&mesh, "/admin", &renewed, 200).await;
    until_status(&mesh, "/admin", &admin, 401).await;
    // Without the issuer, the last keys stay in use.
    *issuer.keys.lock().unwrap() = None;
    until_ok("a notice names the issuer", 20 * SECOND, async || {
        let proxies = mesh.agent.send("GET", "/v1/weft/proxies", "").await.text();
        if proxies.contains("its keys cannot be renewed") { Ok(()) } else { Err(proxies) }
    })
    .await;
    assert_eq!(status(&mut client, "/admin", &renewed).await, 200);
    crate::traffic::echo(&mut websocket).await;
    // An issuer that withdraws all keys leaves none valid. A changed entry makes the leader fetch them at once.
    *issuer.keys.lock().unwrap() = Some(json!({ "keys": [] }));
    provider["JSONWebKeySet"]["Remote"]["CacheDuration"] = json!("2s");
    mesh.agent.write_config(&provider).await;
    until_status(&mesh, "/admin", &renewed, 401).await;
}

#[tokio::test]
async fn envoy_verifies_tokens() {
    intentions_need_tokens(BuiltInProxy::Neither).await;
}

#[tokio::test]
async fn wefts_proxy_verifies_tokens() {
    intentions_need_tokens(BuiltInProxy::Both).await;
}
