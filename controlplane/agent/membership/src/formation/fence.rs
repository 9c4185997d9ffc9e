//! Filters the messages between Raft and its peers while a cluster forms.
//!
//! ```text
//! Raft ─> OutboundFence ─> link ~~~ link ─> InboundFence ─┬─ Hello ─> Driver
//!                                                         └─ the rest ─> Raft
//! ```
//!
//! A server whose data directory may be an older copy neither votes nor asks for votes, and accepts no entries from a
//! leader, until enough other servers have confirmed that its data is current.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use tokio::sync::{mpsc, oneshot, watch};
use weft_raft::{CallRefused, Caller, FrameStream, Inbound, Method, PeerAddress, Transport, TransportError};

use super::driver::Input;
use super::hello::{Answer, Asked};

/// Whether Raft may take part in elections and replication, and in which cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Participation {
    pub(super) open: bool,
    /// The cluster whose servers may call Raft: this server's own, or the one that it has pledged to join.
    pub(super) cluster: Option<String>,
}

/// Filters Raft's calls to its peers.
pub(super) struct OutboundFence {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) participation: watch::Receiver<Participation>,
}

impl OutboundFence {
    fn refuse(&self, method: Method) -> Result<(), TransportError> {
        if method.is_consensus() && !self.participation.borrow().open {
            return Err(TransportError::Unreachable(
                "waiting for a majority to confirm that this data directory is current".to_owned(),
            ));
        }
        Ok(())
    }
}

impl Transport for OutboundFence {
    fn call(
        &self,
        to: PeerAddress,
        method: Method,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        match self.refuse(method) {
            Ok(()) => self.transport.call(to, method, body, deadline),
            Err(error) => async { Err(error) }.boxed(),
        }
    }

    fn stream(
        &self,
        to: PeerAddress,
        method: Method,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<FrameStream, TransportError>> {
        match self.refuse(method) {
            Ok(()) => self.transport.stream(to, method, frames),
            Err(error) => async { Err(error) }.boxed(),
        }
    }

    fn refuses_connections(&self, server: PeerAddress) -> BoxFuture<'static, bool> {
        self.transport.refuses_connections(server)
    }

    fn is_fenced(&self) -> bool {
        !self.participation.borrow().open
    }
}

/// Filters the calls of other servers to Raft. Until Raft has started, it answers only hellos.
pub struct InboundFence {
    participation: watch::Receiver<Participation>,
    hellos: mpsc::Sender<Input>,
    raft: OnceLock<Arc<dyn Inbound>>,
}

impl InboundFence {
    pub(super) fn new(participation: watch::Receiver<Participation>, hellos: mpsc::Sender<Input>) -> Self {
        Self { participation, hellos, raft: OnceLock::new() }
    }

    /// Passes the calls of other servers to Raft from now on.
    pub(crate) fn open_to(&self, raft: Arc<dyn Inbound>) {
        drop(self.raft.set(raft));
    }

    fn pass(&self, from: &Caller, method: Method) -> Result<Arc<dyn Inbound>, CallRefused> {
        let participation = self.participation.borrow();
        match &participation.cluster {
            Some(own) if *own == from.cluster => {}
            Some(own) => {
                return Err(CallRefused(format!(
                    "this server belongs to cluster {own}, the caller to {:?}",
                    from.cluster
                )));
            }
            None => return Err(CallRefused("this server belongs to no cluster yet".to_owned())),
        }
        if method.is_consensus() && !participation.open {
            let why = "this server waits for a majority to confirm that its data directory is current";
            return Err(CallRefused(why.to_owned()));
        }
        self.raft.get().cloned().ok_or_else(|| CallRefused("this server is starting".to_owned()))
    }
}

impl Inbound for InboundFence {
    fn call(&self, from: Caller, method: Method, body: Bytes) -> BoxFuture<'static, Result<Bytes, CallRefused>> {
        if method == Method::Hello {
            return answer(self.hellos.clone(), body).boxed();
        }
        match self.pass(&from, method) {
            Ok(raft) => raft.call(from, method, body),
            Err(refusal) => async { Err(refusal) }.boxed(),
        }
    }

    fn stream(
        &self,
        from: Caller,
        method: Method,
        frames: FrameStream,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Bytes>, CallRefused>> {
        match self.pass(&from, method) {
            Ok(raft) => raft.stream(from, method, frames),
            Err(refusal) => async { Err(refusal) }.boxed(),
        }
    }
}

/// Passes another server's question to the state machine, and encodes the answer.
async fn answer(hellos: mpsc::Sender<Input>, body: Bytes) -> Result<Bytes, CallRefused> {
    let shutting_down = || CallRefused("this server is shutting down".to_owned());
    let asked: Asked = weft_codec::json::from_slice(&body)
        .map_err(|error| CallRefused(format!("cannot parse the message: {error}")))?;

    let (reply, answer) = oneshot::channel();
    hellos.send(Input::Asked(Box::new(asked), reply)).await.map_err(|_| shutting_down())?;
    let answer: Answer = answer.await.map_err(|_| shutting_down())?;

    weft_codec::json::to_vec(&answer).map(Into::into).map_err(|error| CallRefused(error.to_string()))
}
