//! For tests: agents in this process, and a minimal HTTP client for them.

pub mod ads;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use weft_server::Agent;
use weft_settings::{Config, Flags};
use weft_testkit::{SECOND, until, until_ok};

/// The join secret. The recorded responses have no measured coordinates.
const OF_CLUSTER: &str = r#"disable_coordinates = true  encrypt = "dGhlIGpvaW4gc2VjcmV0IG9mIHRoZSBHbyBzdWl0ZS4=""#;

/// The configuration of an agent on free ports without a data directory.
pub fn dev() -> Config {
    weft_settings::load(&Flags { node: Some("n1".into()), ..Flags::ephemeral() }).unwrap()
}

/// The configuration of a server on free ports with a data directory.
pub fn kept(data_dir: &Path) -> Config {
    weft_settings::load(&kept_flags(data_dir)).unwrap()
}

pub fn kept_flags(data_dir: &Path) -> Flags {
    Flags {
        dev: false,
        server: true,
        bootstrap_expect: Some(1),
        data_dir: Some(data_dir.to_owned()),
        node: Some("n1".into()),
        bind: Some("127.0.0.1".into()),
        ..Flags::ephemeral()
    }
}

/// The flags of a server without a data directory that accepts client agents.
pub fn joinable() -> Flags {
    Flags { hcl: vec![OF_CLUSTER.to_owned()], ..Flags::ephemeral() }
}

/// Starts a client agent of `server` on free ports, with these configuration files.
pub async fn client_agent(server: &Agent, name: &str, data_dir: &Path, config: Vec<PathBuf>) -> Agent {
    let leader = Client::of(server).get("/v1/status/leader").await.json();
    let flags = Flags {
        server: false,
        bootstrap_expect: None,
        node: Some(name.into()),
        retry_join: vec![leader.as_str().unwrap().to_owned()],
        hcl: vec![OF_CLUSTER.to_owned()],
        config,
        ..kept_flags(data_dir)
    };
    Agent::start(weft_settings::load(&flags).unwrap()).await.unwrap()
}

/// A client of one agent.
#[derive(Clone, Copy)]
pub struct Client(pub SocketAddr);

/// An HTTP response: the status, the headers in lower case, and the body.
pub struct Answer {
    pub status: u16,
    pub headers: String,
    pub body: String,
}

impl Answer {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {} {}", self.status, self.body))
    }

    /// The value of `X-Consul-Index`.
    pub fn index(&self) -> u64 {
        let line = self.headers.lines().find_map(|line| line.strip_prefix("x-consul-index: ")).unwrap();
        line.trim().parse().unwrap()
    }
}

impl Client {
    pub fn of(agent: &Agent) -> Self {
        Self(agent.addresses().http.unwrap())
    }

    pub async fn get(&self, path: &str) -> Answer {
        self.call("GET", path, "").await
    }

    /// Sends a PUT request with a JSON body, and expects status 200.
    pub async fn put(&self, path: &str, body: &Value) -> Answer {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = self.call("PUT", path, &body).await;
        assert_eq!(answer.status, 200, "{path}: {}", answer.body);
        answer
    }

    pub async fn call(&self, method: &str, path: &str, body: &str) -> Answer {
        self.try_call(method, path, body).await.unwrap()
    }

    pub async fn try_call(&self, method: &str, path: &str, body: &str) -> std::io::Result<Answer> {
        let mut stream = TcpStream::connect(self.0).await?;
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: agent\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await?;
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let (head, body) = text.split_once("\r\n\r\n").ok_or(std::io::ErrorKind::UnexpectedEof)?;
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
        let headers = head.to_ascii_lowercase();
        let body = if headers.contains("transfer-encoding: chunked") { unchunk(body) } else { body.to_owned() };
        Ok(Answer { status, headers, body })
    }

    /// Reads only the beginning of a response that does not end.
    pub async fn begin(&self, method: &str, path: &str) -> Answer {
        let mut stream = TcpStream::connect(self.0).await.unwrap();
        let request = format!("{method} {path} HTTP/1.1\r\nhost: agent\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut bytes = Vec::new();
        while !bytes.windows(4).any(|window| window == b"\r\n\r\n") {
            assert_ne!(stream.read_buf(&mut bytes).await.unwrap(), 0, "{method} {path}: no answer");
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
        Answer { status, headers: head.to_ascii_lowercase(), body: body.to_owned() }
    }

    /// Waits until the catalog has a node, as the token sees it.
    pub async fn until_node(&self, name: &str, token: &str) {
        let path = format!("/v1/health/node/{name}?token={token}");
        until("the node is in the catalog", 5 * SECOND, async || self.get(&path).await.body.contains("passing")).await;
    }

    /// Waits until all checks of a service have this status, and returns them.
    pub async fn until_status(&self, service: &str, wanted: &str) -> Value {
        let checks = async || {
            let answer = self.get(&format!("/v1/health/checks/{service}")).await.json();
            let checks = answer.as_array().unwrap();
            let fits = !checks.is_empty() && checks.iter().all(|check| check["Status"] == wanted);
            if fits { Ok(answer) } else { Err(format!("{answer:#}")) }
        };
        until_ok(wanted, 5 * SECOND, checks).await.0
    }
}

fn unchunk(mut body: &str) -> String {
    let mut whole = String::new();
    while let Some((size, rest)) = body.split_once("\r\n") {
        let Ok(size) = usize::from_str_radix(size, 16) else { break };
        // Binary chunks of an HTTP response cannot be split by their size, because the conversion to UTF-8 has changed
        // their length.
        let Some((chunk, behind)) = rest.split_at_checked(size) else { break };
        whole.push_str(chunk);
        body = behind.strip_prefix("\r\n").unwrap_or_default();
        if size == 0 {
            break;
        }
    }
    whole
}
