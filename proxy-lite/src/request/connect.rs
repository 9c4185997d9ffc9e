//! The phase `connect`: takes a connection to an endpoint from the pools of the worker thread.

use std::task::Poll;

use super::failure::Failure;
use super::forward::Forwarding;
use super::wait::{before, unless_gone};
use crate::routes::Expired;
use crate::upstream::{Choice, PoolError, PooledConn, Want};

impl Forwarding<'_> {
    pub(super) async fn connect(&mut self, want: Want) -> Result<PooledConn, Failure> {
        let Self { client, request, state, pools, outcome, .. } = self;
        let any = Choice::default();
        let choice = state.as_ref().map_or(&any, |state| &state.choice);
        let ready = std::future::poll_fn(|cx| {
            Poll::Ready((want == Want::Any).then(|| pools.at_once(cx, &request.target, choice)).flatten())
        });
        if let Some(held) = ready.await {
            return Ok(held);
        }
        let of_retries = || Some((state.as_ref()?.deadline(request.timeouts)?, Expired::Response));
        let deadline = request.info.deadline.or_else(of_retries);
        let taking = Box::pin(before(deadline, pools.take(&request.target, want, choice)));
        unless_gone(client, taking).await??.map_err(|error| match error {
            PoolError::NoneHealthy => Failure::NoHealthyEndpoint,
            PoolError::Overflow => Failure::Overflow,
            PoolError::Failed(why) => {
                tracing::debug!(cluster = request.target.cluster.name, "no endpoint accepts a connection: {why}");
                outcome.upstream_failure = Some(why.into());
                Failure::ConnectFailed
            }
        })
    }
}
