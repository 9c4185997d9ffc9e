//! The phase `connect`: takes a connection to an endpoint from the pools of the worker thread.

use std::task::Poll;
use std::time::Duration;

use super::failure::Failure;
use super::forward::Forwarding;
use super::wait::{before, unless_gone};
use crate::clock;
use crate::routes::Expired;
use crate::stats::UpstreamEvent;
use crate::upstream::{Choice, Client, ConnectError, PoolError, PooledConn, Want};

/// A request with less time than this could miss its deadline by waiting for a further connection on a long link.
const LITTLE_TIME: Duration = Duration::from_secs(5);

impl Forwarding<'_> {
    /// Gets a connection or HTTP/2 stream to an endpoint of the request's cluster. If none is ready, this waits until
    /// one is, a timeout of the request expires, or the client disconnects.
    pub(super) async fn connect(&mut self, want: Want) -> Result<PooledConn, Failure> {
        let Self { client, request, state, pools, summary, caller, diversions, .. } = self;

        // A route with state can prefer or avoid endpoints. Otherwise any endpoint will do.
        let any_endpoint = Choice {
            client: caller.ends.map(|ends| Client {
                ends,
                has_identity: caller.peer.is_some(),
                port: None,
                bound_source: caller.bound_source,
            }),
            avoided: diversions.avoided.clone(),
            ..Choice::default()
        };
        if let Some(state) = state {
            state.choice.client = any_endpoint.client;
            state.choice.avoided.clone_from(&diversions.avoided);
        }
        let choice = state.as_ref().map_or(&any_endpoint, |state| &state.choice);

        // The fast path, which needs no timer: most requests find an open connection.
        if want == Want::Any {
            let ready = std::future::poll_fn(|cx| Poll::Ready(pools.at_once(cx, &request.target, choice)));
            if let Some(pooled) = ready.await {
                return Ok(pooled);
            }
        }

        let begun = clock::now();
        let timeouts = request.timeouts;
        let deadline_of_all_attempts = state.as_ref().and_then(|state| state.deadline(timeouts));
        let response_deadline = deadline_of_all_attempts.or(timeouts.response.map(|limit| begun + limit));
        let deadlines = [
            request.info.deadline,
            response_deadline.map(|until| (until, Expired::Response)),
            timeouts.idle.map(|limit| (begun + limit, Expired::Idle)),
        ];
        let deadline = deadlines.into_iter().flatten().min_by_key(|(until, _)| *until);

        // Close to its deadline, a request takes any open HTTP/2 connection with room, instead of waiting for an
        // additional one that would spread the load.
        let is_urgent = want == Want::Any && deadline.is_some_and(|(until, _)| until < begun + LITTLE_TIME);
        let want = if is_urgent { Want::Soonest } else { want };
        let taking = Box::pin(before(deadline, pools.take(&request.target, want, choice)));
        let taken = unless_gone(client, taking).await?.inspect_err(|failure| {
            if matches!(failure, Failure::TimedOut(Expired::Response)) {
                request.target.stats.happened(UpstreamEvent::Timeout);
            }
        })?;

        // The response timeout starts when the request is complete. A body is only read once there is a connection,
        // so the wait counts against the timeout only for a request without one.
        if deadline_of_all_attempts.is_none() && !request.has_body() {
            request.timeouts.spend(clock::now() - begun);
        }

        taken.map_err(|error| match error {
            PoolError::NoneHealthy => Failure::NoHealthyEndpoint,
            PoolError::Overflow => Failure::Overflow,
            PoolError::Failed(address, error) => {
                let why = format!("{address}: {error}");
                tracing::debug!(cluster = request.target.cluster.name, "no endpoint accepts a connection: {why}");
                summary.upstream_failure = Some(why.into());
                // The pool has tried several endpoints, but a failover target may be left.
                if request.aggregate.is_some() && request.target.cluster.resilience.criteria.is_some() {
                    diversions.redeliver(request, &address);
                }
                if error == ConnectError::TimedOut { Failure::ConnectTimedOut } else { Failure::ConnectFailed }
            }
        })
    }
}
