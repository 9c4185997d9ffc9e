//! The phase `hold`: a called sidecar holds a request back while its application is overloaded.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use weft_resilience::admission::CallerId;

use super::failure::Failure;
use super::forward::Forwarding;
use super::wait::before;
use crate::clock;
use crate::conn::Conn;
use crate::gate::Gate;
use crate::routes::Expired;
use crate::stats::UpstreamEvent;

impl Forwarding<'_> {
    pub(super) async fn hold(&mut self, gate: Arc<Gate>) -> Result<(), Failure> {
        let Self { client, request, caller, .. } = self;
        let caller = caller.peer.as_ref().map(|peer| CallerId::of(&peer.id)).unwrap_or_default();
        let begun = clock::now();
        let of_route = request.timeouts.response.map(|limit| (begun + limit, Expired::Response));

        let mut admitting = pin!(before(request.info.deadline.or(of_route), gate.admit(caller)));
        let admitted = std::future::poll_fn(|cx| match admitting.as_mut().poll(cx) {
            Poll::Pending if has_left(cx, client) => Poll::Ready(Err(Failure::ClientGone)),
            Poll::Pending => Poll::Pending,
            Poll::Ready(admitted) => Poll::Ready(admitted),
        });
        let Some(admitted) = admitted.await? else {
            request.target.stats.happened(UpstreamEvent::Shed);
            return Err(Failure::Shed);
        };

        request.timeouts.spend(clock::now() - begun);
        self.admitted = Some(Box::new(admitted));
        Ok(())
    }
}

/// The end of an HTTP/2 stream's input is only the end of the request.
fn has_left(cx: &mut Context<'_>, client: &mut Conn) -> bool {
    if client.stream().is_some() { client.poll_reset(cx).is_ready() } else { client.poll_closed(cx).is_ready() }
}
