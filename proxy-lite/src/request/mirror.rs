//! Copies of requests for the mirrors of their route. Nothing waits for the responses, which are discarded.

use std::rc::Rc;
use std::sync::Arc;

use tokio::task::spawn_local;

use super::local_request::LocalRequest;
use super::replay::Reserved;
use super::route_changes::{Message, change};
use crate::access_log::Entry;
use crate::http1::body::{Body, Framing};
use crate::http1::head::{Head, set};
use crate::routes::{Mirror, Timeouts};
use crate::upstream::{Pools, Target};

/// The memory that a copy needs besides its body, roughly.
const COPY_BYTES: usize = 16 << 10;

/// A mirror that is to get a copy of a request.
pub(super) struct SampledMirror {
    /// Its position among the mirrors of the route.
    pub(super) position: usize,
    pub(super) target: Arc<Target>,
}

/// A copy of a request for one mirror.
#[derive(Clone)]
pub(super) struct MirroredRequest(LocalRequest);

impl MirroredRequest {
    /// Copies a request with this head, as it is sent to the endpoint. `entry` has the data of the request for command
    /// operators.
    pub(super) fn new(
        mirror: &Mirror,
        target: Arc<Target>,
        head: &[u8],
        body: (Body, Framing),
        timeouts: Timeouts,
        entry: &Entry<'_>,
    ) -> Self {
        let host = String::from_utf8_lossy(Head(head).header("host").unwrap_or_default());
        let mut head = head.to_vec();
        set(&mut head, "host", mirror.host(&host).as_bytes());
        change(&mut head, Message::Request, mirror.changes.iter().map(Arc::as_ref), entry);
        Self(LocalRequest { target, head, body, timeouts: timeouts.of_copy() })
    }

    /// Sends the copy with this body, which is in the form in which the client has sent it. If a slow mirror has caused
    /// too many unfinished copies, no further ones are sent.
    pub(super) fn send(self, body: &[u8], pools: &Rc<Pools>) {
        let mut reserved = Reserved::for_copy();
        if !reserved.grow(body.len() + COPY_BYTES) {
            return;
        }
        let input = body.to_vec();
        let pools = Rc::clone(pools);
        spawn_local(async move {
            let _reserved = reserved;
            self.0.send(input, false, &pools).await;
        });
    }
}
