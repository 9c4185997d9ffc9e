//! The upstreams of callers, and calls through them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::StreamExt;
use serde_json::{Value, json};

use super::call::{self, Http1};
use super::{Protocol, SECOND, free_port, until_ok};

/// The time between the beginnings of two calls of [`Upstream::until_steady`].
const PACE: Duration = Duration::from_millis(100);

/// How many calls may go elsewhere or fail before that function gives up.
const CALLS_MAX: usize = 600;

/// An upstream of a sidecar.
#[derive(Clone, Debug)]
pub struct Upstream {
    pub port: u16,
    protocol: Protocol,
    pub registration: Value,
}

impl Upstream {
    /// An upstream with this mesh gateway mode. An empty `datacenter` is that of the caller.
    pub fn new(service: &str, protocol: Protocol, datacenter: &str, mode: &str) -> Self {
        let port = free_port();
        let registration = json!({
            "DestinationName": service, "Datacenter": datacenter, "LocalBindPort": port, "MeshGateway": {"Mode": mode},
        });
        Self { port, protocol, registration }
    }

    /// Gives connections enough time on a machine under load.
    pub fn patient(mut self) -> Self {
        self.registration["Config"] = json!({"connect_timeout_ms": 10_000});
        self
    }

    /// Makes a call on a new connection, and returns the datacenter that has answered.
    pub async fn call(&self) -> Result<String, String> {
        let text = match self.protocol {
            Protocol::Tcp => call::tcp(self.port).await?,
            Protocol::Http => Http1::to(self.port).get("/").await?.text(),
            Protocol::Http2 => call::http2(self.port, "/").await?.text(),
            Protocol::Grpc => {
                let reply = call::grpc(self.port, "/test.Echo/Say").await?;
                let message = reply.body.get(5..).ok_or_else(|| format!("gRPC error {:?}", reply.headers))?;
                String::from_utf8_lossy(message).into_owned()
            }
        };
        text.split(' ').next().filter(|word| word.starts_with("dc")).map(str::to_owned).ok_or(text.clone())
    }

    /// Repeats a call until this datacenter answers it, and returns the time that this took.
    pub async fn until_answered_by(&self, datacenter: &str) -> Duration {
        let what = format!("{datacenter} answers {}", self.registration);
        let answer = async || self.call().await.and_then(|found| if found == datacenter { Ok(()) } else { Err(found) });
        until_ok(&what, 20 * SECOND, answer).await.1
    }

    /// Begins calls at a fixed pace, also while former ones hang, until this datacenter has answered `count` calls in a
    /// row. Returns when the first of these began.
    pub async fn until_steady(&self, datacenter: &str, count: usize) -> Instant {
        let ticks = futures::stream::unfold(tokio::time::interval(PACE), async |mut pace| {
            pace.tick().await;
            Some(((), pace))
        });
        let calls = ticks.take(CALLS_MAX + count).enumerate().map(async |(number, ())| {
            let begun = Instant::now();
            (number, begun, self.call().await)
        });
        let mut calls = std::pin::pin!(calls.buffer_unordered(CALLS_MAX));
        // The beginnings of the calls that the datacenter has answered, by the number of the call.
        let mut answered = vec![None; CALLS_MAX + count];
        // The first and the last second in which a call with another result began, and the number of these calls.
        let start = Instant::now();
        let mut others = BTreeMap::new();
        while let Some((number, begun, result)) = calls.next().await {
            match result {
                Ok(found) if found == datacenter => answered[number] = Some(begun),
                other => {
                    let second = (begun - start).as_secs();
                    let (first, last, calls) = others.entry(other).or_insert((second, second, 0));
                    (*first, *last, *calls) = (second.min(*first), second.max(*last), *calls + 1);
                }
            }
            let mut runs = answered.split(Option::is_none);
            if let Some(first) = runs.find(|run| run.len() >= count).and_then(|run| run[0]) {
                return first;
            }
        }
        panic!(
            "{datacenter} does not answer {count} calls in a row to {}. Other results, each with \
             (first second, last second, calls): {others:?}",
            self.registration
        );
    }
}
