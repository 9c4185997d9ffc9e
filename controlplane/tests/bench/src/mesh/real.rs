//! Real proxies in a ring: each one is the sidecar of a service that calls the next service twice a second.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;
use weft_testkit::{Process, free_port, try_until};

use super::catalog::token;
use super::faults::{Fault, Faults};
use super::servers::Servers;
use crate::http::Connection;
use crate::process;
use crate::proxy::load::call_once;
use crate::proxy::{Protocol, backend, envoy};

const PAUSE: Duration = Duration::from_millis(500);
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// The calls and the proxies end when this value is dropped.
#[derive(Default)]
pub(super) struct RealProxies {
    callers: JoinSet<()>,
    proxies: Vec<Process>,
    calls: Arc<AtomicUsize>,
}

impl RealProxies {
    /// Returns when a call through each proxy has succeeded.
    pub(super) async fn start(
        servers: &Servers,
        count: usize,
        envoy: Option<&Path>,
        faults: &Faults,
    ) -> anyhow::Result<Self> {
        let mut ring = Self::default();
        let mut entries = Vec::new();
        let application = backend::start(Protocol::Http1).await?;
        let mut api = servers.leader().await?;
        for number in 0..count {
            entries.push(register(&mut api, number, (number + 1) % count, application).await?);
        }
        for number in 0..count {
            // Two of each kind in turn, so that each kind calls each kind.
            let envoy = if number % 4 >= 2 { envoy } else { None };
            ring.proxies.push(start_proxy(servers, number, envoy).await?);
        }
        let start = Instant::now();
        for (&entry, proxy) in entries.iter().zip(&ring.proxies) {
            let time_left = START_TIMEOUT.saturating_sub(start.elapsed());
            try_until(time_left, async || call_once(entry).await).await.with_context(|| proxy.end_of_log())?;
        }
        for (number, entry) in entries.into_iter().enumerate() {
            let delay = PAUSE.mul_f64(number as f64 / count as f64);
            ring.callers.spawn(keep_calling(number, entry, delay, Arc::clone(&ring.calls), faults.clone()));
        }
        Ok(ring)
    }

    /// The number of calls since this function last ran.
    pub(super) fn take_calls(&self) -> usize {
        self.calls.swap(0, Relaxed)
    }
}

/// The name of a service and of its node.
fn name(number: usize) -> String {
    format!("real-{number}")
}

fn secret(number: usize) -> String {
    format!("00000002-0000-4000-8000-{number:012x}")
}

/// Registers a sidecar, and returns the address of its upstream.
async fn register(
    api: &mut Connection,
    number: usize,
    next: usize,
    application: SocketAddr,
) -> anyhow::Result<SocketAddr> {
    let service = name(number);
    let next = name(next);
    let entry = free_port();
    // Each call to a TCP service needs a TLS handshake, which tests the current certificates.
    let protocol = if number.is_multiple_of(3) { "tcp" } else { "http" };
    api.put("/v1/config", &json!({"Kind": "service-defaults", "Name": service, "Protocol": protocol})).await?;
    let sources = json!([{"Name": service, "Action": "allow"}]);
    api.put("/v1/config", &json!({"Kind": "service-intentions", "Name": next, "Sources": sources})).await?;
    api.put("/v1/acl/token", &token(&service, &secret(number))).await?;
    let sidecar = json!({"Kind": "connect-proxy", "Service": format!("{service}-sidecar-proxy"), "Port": free_port(),
        "Proxy": {"DestinationServiceName": service, "LocalServicePort": application.port(), "Mode": "direct",
            "Upstreams": [{"DestinationName": next, "LocalBindPort": entry}]}});
    api.put("/v1/catalog/register", &json!({"Node": service, "Address": "127.0.0.1", "Service": sidecar})).await?;
    Ok(SocketAddr::new(application.ip(), entry))
}

async fn start_proxy(servers: &Servers, number: usize, envoy: Option<&Path>) -> anyhow::Result<Process> {
    let mut addresses: Vec<_> = servers.xds_addresses().iter().map(|address| format!("https://{address}")).collect();
    let first = number % addresses.len();
    addresses.rotate_left(first);
    let service = name(number);
    let program = if envoy.is_some() { "envoy" } else { "proxy" };
    let files = servers.cluster.home().join(&service);
    let mut command = servers.command(&["connect", program], &secret(number));
    command.args(["--proxy-id", &format!("{service}-sidecar-proxy"), "--node-name", &service]);
    command.args(["--admin-bind", &format!("127.0.0.1:{}", free_port()), "--grpc-addr", &addresses.join(",")]);
    command.arg("--grpc-ca-file").arg(servers.ca_file());
    if let Some(binary) = envoy {
        command.arg("--bootstrap");
        let bootstrap = serde_json::from_slice(&process::output(command).await?)?;
        command = envoy::command(binary, &bootstrap, &files.with_extension("json"))?;
    } else {
        command.args(["--concurrency", "1", "--state-dir", ""]);
    }

    let mut proxy = Process::start(&service, &mut command, servers.cluster.home());
    // A benchmark may combine any release of weft with any Envoy.
    proxy.expect_complaint("");
    Ok(proxy)
}

async fn keep_calling(number: usize, entry: SocketAddr, delay: Duration, calls: Arc<AtomicUsize>, faults: Faults) {
    sleep(delay).await;
    loop {
        if let Err(error) = call_once(entry).await {
            faults.add(Fault::Call, &error.context(name(number)));
        }
        calls.fetch_add(1, Relaxed);
        sleep(PAUSE).await;
    }
}
