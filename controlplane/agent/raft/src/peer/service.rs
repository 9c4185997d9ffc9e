//! Serves the requests of another server on one accepted connection.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};
use weft_proto::peer::Frame;
use weft_proto::peer::peer_server::Peer;

use super::PeerIdentity;
use super::headers::RequestHeaders;
use super::log_throttle::LogThrottle;
use crate::transport::{CallRefused, Caller, Inbound, Method, TransportError};

/// The state that all accepted connections from other servers share.
pub(super) struct ServiceContext {
    pub(super) inbound: Arc<dyn Inbound>,
    pub(super) identity: Arc<PeerIdentity>,
    pub(super) log_throttle: LogThrottle,
}

pub(super) struct Service {
    pub(super) context: Arc<ServiceContext>,
    pub(super) remote: SocketAddr,
    /// The Raft id of the server that the other end's certificate was issued to, if the certificate contains one.
    pub(super) owner: Option<u64>,
}

impl Service {
    #[allow(clippy::result_large_err)]
    fn authenticate(&self, metadata: &MetadataMap) -> Result<(Caller, Method), Status> {
        let headers = RequestHeaders::read(metadata);
        let checked = headers.and_then(|headers| headers.check(&self.context.identity, self.owner).map(|()| headers));
        match checked {
            Ok(RequestHeaders { from, cluster, method, .. }) => {
                Ok((Caller { id: from, cluster, address: self.remote }, method))
            }
            Err(why) => {
                // A server that has just started knows no cluster yet, and refuses the requests of its peers. They try
                // again, so there is nothing to log.
                if !self.context.identity.cluster().is_empty() {
                    self.context.log_throttle.warn(self.remote.ip(), &why);
                }
                Err(Status::failed_precondition(why))
            }
        }
    }
}

#[tonic::async_trait]
impl Peer for Service {
    type StreamStream = BoxStream<'static, Result<Frame, Status>>;

    async fn call(&self, request: Request<Frame>) -> Result<Response<Frame>, Status> {
        let (caller, method) = self.authenticate(request.metadata())?;
        let body = request.into_inner().body;
        let answer = self.context.inbound.call(caller, method, body).await.map_err(refused)?;
        Ok(Response::new(Frame { body: answer }))
    }

    async fn stream(&self, request: Request<Streaming<Frame>>) -> Result<Response<Self::StreamStream>, Status> {
        let (caller, method) = self.authenticate(request.metadata())?;
        let frames = request.into_inner().map(|frame| match frame {
            Ok(frame) => Ok(frame.body),
            Err(status) => Err(TransportError::Unknown(status.message().to_owned())),
        });
        let answers = self.context.inbound.stream(caller, method, frames.boxed()).await.map_err(refused)?;
        Ok(Response::new(answers.map(|body| Ok(Frame { body })).boxed()))
    }
}

fn refused(refusal: CallRefused) -> Status {
    Status::failed_precondition(refusal.0)
}
