//! Requests certificates for this proxy's own private keys over one connection to the control plane.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use weft_base::backoff::Backoff;
use weft_base::clock_jumps::ClockJumps;
use weft_proto::certificate::certificate_service_client::CertificateServiceClient;
use weft_proto::certificate::{IssueRequest, IssueResponse};
use weft_proto::envoy::core::Node;

use super::Credentials;
use super::credentials::NewKey;
use crate::control_plane::{describe, node_name};

/// The pause between a failed certificate request and the next one. It doubles with each failure.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Receives the certificates that the control plane issues over one connection. Dropping this value ends the
/// certificate requests.
pub(crate) struct Issuing {
    issued: mpsc::Receiver<Credentials>,
    _task: AbortOnDropHandle<()>,
}

impl Issuing {
    /// Sends the first certificate request. The certificate `current` stays in use as long as the control plane accepts
    /// it. Returns `None` if the control plane does not sign certificates for keys of proxies.
    pub(crate) async fn begin(
        channel: Channel,
        token: Option<AsciiMetadataValue>,
        node: &Node,
        current: Option<Credentials>,
    ) -> Option<Self> {
        let (sender, issued) = mpsc::channel(1);
        let client = CertificateServiceClient::new(channel);
        let proxy_id = node.id.clone();
        let node_name = node_name(node).to_owned();
        let mut requester = Requester { client, token, proxy_id, node_name, current };
        let first = requester.ask().await;
        if first.as_ref().is_err_and(|status| status.code() == Code::Unimplemented) {
            return None;
        }
        let task = weft_tasks::spawn(async move { requester.run(first, sender).await });
        Some(Self { issued, _task: AbortOnDropHandle::new(task) })
    }

    /// Waits for the next certificate; forever if there will be none. Cancel safe.
    pub(crate) async fn next(&mut self) -> Credentials {
        match self.issued.recv().await {
            Some(credentials) => credentials,
            None => std::future::pending().await,
        }
    }
}

struct Requester {
    client: CertificateServiceClient<Channel>,
    token: Option<AsciiMetadataValue>,
    proxy_id: String,
    node_name: String,
    current: Option<Credentials>,
}

/// A new private key, and the stream on which the control plane responds to the key's signing request.
type Asked = (NewKey, Streaming<IssueResponse>);

impl Requester {
    /// Sends each new certificate to `issued`, and requests another whenever the stream ends. Backs off if the stream
    /// has failed or ended early.
    async fn run(&mut self, first: Result<Asked, Status>, issued: mpsc::Sender<Credentials>) {
        let mut asked = first;
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX).with_jitter(0.5, 1.0);
        let mut clock = ClockJumps::subscribe();

        loop {
            let begun = Instant::now();
            // `hold` passes the certificate on, and then waits until the control plane ends the stream.
            let ended = match asked {
                Ok(asked) => self.hold(asked, &issued).await,
                Err(status) => Err(describe(&status)),
            };
            if begun.elapsed() > RETRY_MAX {
                backoff.reset();
            }

            match &ended {
                // The control plane ends the stream when a new certificate is due, so the next request must not offer
                // the current one.
                Ok(()) => self.current = None,
                Err(why) => tracing::warn!("the request for a new certificate has failed: {why}"),
            }

            if ended.is_err() || begun.elapsed() < RETRY_MIN {
                clock.sleep(backoff.pause()).await;
            }
            asked = self.ask().await;
        }
    }

    /// Requests a certificate for a new private key.
    async fn ask(&mut self) -> Result<Asked, Status> {
        let key =
            NewKey::generate().map_err(|error| Status::internal(format!("cannot make a private key: {error}")))?;
        let mut request = Request::new(IssueRequest {
            proxy_id: self.proxy_id.clone(),
            node_name: self.node_name.clone(),
            signing_request: key.signing_request.clone(),
            current: self.current.as_ref().map(|current| current.chain.clone()).unwrap_or_default(),
        });
        if let Some(token) = self.token.clone() {
            request.metadata_mut().insert("x-consul-token", token);
        }
        Ok((key, self.client.issue(request).await?.into_inner()))
    }

    /// Receives the requested certificate, passes it to `issued`, and waits until the next one is due.
    async fn hold(&mut self, (key, mut responses): Asked, issued: &mpsc::Sender<Credentials>) -> Result<(), String> {
        let describe = |status: Status| describe(&status);
        let response =
            responses.message().await.map_err(describe)?.ok_or("the control plane has sent no certificate")?;
        if !response.certificate_chain.is_empty() {
            let credentials = key.certified(response.certificate_chain)?;
            self.current = Some(credentials.clone());
            // An error means that nothing receives the certificates any more, and this task is about to end.
            drop(issued.send(credentials).await);
        }
        match responses.message().await.map_err(describe)? {
            None => Ok(()),
            Some(_) => Err("the control plane has sent more than one certificate for a key".to_owned()),
        }
    }
}
