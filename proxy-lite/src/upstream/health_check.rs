//! The active health checks of this proxy. One worker thread runs them, and all threads use the results.

use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use memchr::memmem;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::connect::{ConnectError, connect};
use super::endpoint_pool::EndpointPool;
use super::pool::Want;
use super::target::Target;
use crate::config::{HealthCheck, HealthRequest};
use crate::conn::Conn;

/// The most bytes that are read of the response to a health check.
const RESPONSE_MAX: usize = 64 << 10;

/// A gRPC message that reports `SERVING`: its length, and the field `status` with the value 1.
const SERVING: &[u8] = &[0, 0, 0, 0, 2, 8, 1];

/// Why an endpoint has failed a health check.
#[derive(Debug, thiserror::Error)]
enum CheckFailure {
    #[error("{0}")]
    Connect(ConnectError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("no response")]
    NoResponse,
    #[error("{status_line}")]
    Unhealthy { status_line: String },
}

/// The running health checks, by the location of their cluster in memory. Dropping them ends them.
#[derive(Default)]
pub(crate) struct HealthChecks(HashMap<*const Target, JoinSet<()>>);

impl HealthChecks {
    /// Starts the checks of new clusters, and ends those of clusters that are gone or have changed.
    pub(crate) fn update<'a>(&mut self, checked: impl Iterator<Item = &'a Arc<Target>>) {
        let mut former = std::mem::take(&mut self.0);
        for target in checked {
            let running = former.remove(&Arc::as_ptr(target)).unwrap_or_else(|| start(target));
            self.0.insert(Arc::as_ptr(target), running);
        }
    }
}

/// Starts a task for each endpoint of a cluster.
fn start(target: &Arc<Target>) -> JoinSet<()> {
    let mut running = JoinSet::new();
    for endpoint in 0..target.endpoints.list.len() {
        running.spawn_local(check(Arc::clone(target), endpoint));
    }
    running
}

/// Checks an endpoint for ever.
async fn check(target: Arc<Target>, endpoint: usize) {
    let address = target.endpoints.list.get(endpoint).map(|endpoint| &endpoint.address);
    let Some((check, address)) = target.cluster.health_check.as_ref().zip(address) else { return };
    let pool = EndpointPool::for_health_checks();
    let mut ticks = interval(check.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let outcome = timeout(check.timeout, request(&pool, &target, endpoint, check)).await;
        let outcome = outcome.unwrap_or(Err(CheckFailure::NoResponse));
        if let Err(why) = &outcome {
            tracing::debug!(cluster = target.cluster.name, "{address} fails a health check: {why}");
        }
        target.balance.checked(endpoint, outcome.is_ok(), check.failures);
    }
}

/// Runs one health check of an endpoint: only a connection, an HTTP `GET`, or a call of gRPC's health service.
async fn request(
    pool: &Rc<EndpointPool>,
    target: &Arc<Target>,
    endpoint: usize,
    check: &HealthCheck,
) -> Result<(), CheckFailure> {
    if matches!(check.request, HealthRequest::Connect) {
        // A stream of an open connection would not show that the endpoint is gone.
        let checked = &target.endpoints.list[endpoint];
        let connected = connect(target, checked, Want::Raw, None).await;
        let _connection = connected.map_err(CheckFailure::Connect)?;
        target.balance.load(endpoint).set_silent(false);
        return Ok(());
    }

    let (opened, _) = pool.take(target, endpoint, Want::Fresh).await.map_err(CheckFailure::Connect)?;
    let mut conn = opened.conn;
    match &check.request {
        HealthRequest::Connect => return Ok(()),
        HealthRequest::Http { host, path, .. } => {
            let head = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nuser-agent: weft health check\r\n\r\n");
            conn.write_head(head.as_bytes(), true);
        }
        HealthRequest::Grpc { authority, service } => {
            let head = format!(
                "POST /grpc.health.v1.Health/Check HTTP/1.1\r\nhost: {authority}\r\ncontent-type: application/grpc\r\n\
                 te: trailers\r\n\r\n"
            );
            conn.write_head(head.as_bytes(), false);
            conn.output.extend(question(service));
        }
    }
    conn.end().await?;

    read_response(&mut conn, &check.request).await
}

/// Reads the response to a health check until it shows whether the endpoint is healthy.
async fn read_response(conn: &mut Conn, request: &HealthRequest) -> Result<(), CheckFailure> {
    loop {
        let read = conn.fill().await?;
        let status_line = memmem::find(&conn.input, b"\r\n").map(|end| &conn.input[..end]);

        // An HTTP check is decided by the status line, and a gRPC check by the body.
        let is_healthy = match request {
            HealthRequest::Http { statuses, .. } => {
                status_line.and_then(status).is_some_and(|status| statuses.iter().any(|range| range.contains(&status)))
            }
            HealthRequest::Grpc { .. } | HealthRequest::Connect => memmem::find(&conn.input, SERVING).is_some(),
        };
        if is_healthy {
            return Ok(());
        }

        let has_bad_status = matches!(request, HealthRequest::Http { .. }) && status_line.is_some();
        if has_bad_status || read == 0 || conn.input.len() > RESPONSE_MAX {
            let status_line = status_line.ok_or(CheckFailure::NoResponse)?;
            return Err(CheckFailure::Unhealthy { status_line: String::from_utf8_lossy(status_line).into_owned() });
        }
    }
}

/// The status in the first line of an HTTP response.
fn status(line: &[u8]) -> Option<i64> {
    str::from_utf8(line).ok()?.split(' ').nth(1)?.parse().ok()
}

/// The message with which gRPC's health service is asked about a service.
fn question(service: &str) -> Vec<u8> {
    let name = service.as_bytes();
    // Names of services are shorter than the 128 bytes from which on a length has two bytes.
    let length = u8::try_from(name.len()).unwrap_or(127).min(127);
    let message = if name.is_empty() { Vec::new() } else { [&[10, length], &name[..length.into()]].concat() };
    let mut framed = vec![0, 0, 0, 0, u8::try_from(message.len()).unwrap_or(0)];
    framed.extend(message);
    framed
}
