//! Requests that the proxy itself makes: copies for mirrors, and questions to authorization services.

use std::rc::Rc;
use std::sync::Arc;

use tokio::time::timeout_at;
use weft_resilience::{Outcome, equivalent_status};

use super::exchange::{Done, ExchangeError, exchange};
use crate::clock;
use crate::conn::{Conn, LocalClient, Stream};
use crate::http1::body::{Body, Framing};
use crate::http1::head::Head;
use crate::http1::response::RequestInfo;
use crate::routes::Timeouts;
use crate::stats::UpstreamEvent;
use crate::upstream::{Choice, Pools, Target, Want};

/// A request without a client.
#[derive(Clone)]
pub(super) struct LocalRequest {
    pub(super) target: Arc<Target>,
    pub(super) head: Vec<u8>,
    pub(super) body: (Body, Framing),
    pub(super) timeouts: Timeouts,
}

impl LocalRequest {
    /// Sends the request with the body `input`, without retries. Returns the response and, if `keeps_body`, its body.
    /// Returns `None` if there is no complete response; the cluster's statistics then show the reason.
    pub(super) async fn send(self, input: Vec<u8>, keeps_body: bool, pools: &Rc<Pools>) -> Option<(Done, Vec<u8>)> {
        // `exchange` needs a client, so a connection in memory supplies the body and collects the response.
        let response = keeps_body.then(Vec::new);
        let mut client = Conn::new(Stream::Local(LocalClient { has_end: self.body.0 == Body::UntilEnd, response }));
        client.input = input;

        // The time that it takes to connect counts against the response timeout.
        let deadline = self.timeouts.response.map(|limit| clock::now() + limit);
        let any_endpoint = Choice::default();
        let stats = &self.target.stats;
        let taking = pools.take(&self.target, Want::Any, &any_endpoint);
        let taken = match deadline {
            Some(deadline) => timeout_at(deadline, taking).await.inspect_err(|_| stats.answered(504)).ok()?,
            None => taking.await,
        };
        let mut pooled = taken.inspect_err(|_| stats.answered(503)).ok()?;

        let time_left = deadline.map(|deadline| deadline.saturating_duration_since(clock::now()));
        let timeouts = Timeouts { response: time_left, ..self.timeouts };
        pooled.conn.write_head(&self.head, self.body.0.is_done());
        let info = RequestInfo {
            is_head: Head(&self.head).header(":method") == Some(b"HEAD"),
            websocket: None,
            expects_continue: false,
            is_old: false,
            keeps_alive: true,
            is_on_stream: true,
            is_bridged: false,
            grpc_web: None,
            is_inbound: false,
            mark: None,
            may_pause: true,
            deadline: None,
        };
        let begun = clock::now();
        let exchanged = exchange(&mut client, &mut pooled.conn, self.body, info, timeouts, None, None).await;

        stats.received(std::mem::take(&mut pooled.conn.received));
        stats.sent(std::mem::take(&mut pooled.conn.sent));
        let is_endpoint_healthy = match &exchanged {
            Ok(done) => equivalent_status(done.status, done.grpc_status()) < 500,
            // An `Ok` cause is a timeout after the response began. A mirrored stream may outlast its time limit without
            // any fault of the endpoint.
            Err(ExchangeError::Truncated { cause, .. }) => cause.is_ok(),
            Err(_) => false,
        };
        if is_endpoint_healthy {
            pooled.attempt().answered(None);
        }
        pooled.attempt().end(if is_endpoint_healthy { Outcome::Good } else { Outcome::Failed });
        if exchanged.as_ref().is_err_and(|error| !matches!(error, ExchangeError::Truncated { .. })) {
            stats.answered(503);
        }

        let done = exchanged.ok()?;
        if done.grpc_status().is_some_and(|status| status != 0) {
            stats.happened(UpstreamEvent::GrpcFailure);
        }
        stats.answered(done.status);
        stats.took(done.status, clock::now() - begun);
        if done.endpoint_stays {
            pooled.give_back();
        }

        // Keep only the body, which follows the heads.
        let mut response = client.into_response();
        let body_start = response.len().saturating_sub(usize::try_from(done.answer_bytes).unwrap_or(usize::MAX));
        response.drain(..body_start);
        Some((done, response))
    }
}
