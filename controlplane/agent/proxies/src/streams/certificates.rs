//! The gRPC service that issues certificates for weft's own proxies, which keep their private keys. As for xDS streams,
//! a proxy's identity comes from its token and its registration; of the CSR only the public key is used.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use weft_host::AuthorityError;
use weft_model::ServiceName;
use weft_proto::certificate::certificate_service_server::{CertificateService, CertificateServiceServer};
use weft_proto::certificate::{IssueRequest, IssueResponse};

use super::certificate_quota::Quota;
use super::held_leaves::HeldLeaves;
use super::{Authenticator, Shared};
use crate::authority::CsrResponse;

/// The size limit of a certificate request in bytes. It is far above the size of a CSR with a certificate chain.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// The tonic server of the service that issues certificates for weft's own proxies. Cheap to clone.
pub type Certificates = CertificateServiceServer<Issuer>;

/// The implementation of [`CertificateService`], which issues certificates for weft's own proxies.
pub struct Issuer {
    shared: Arc<Shared>,
    quota: Mutex<Quota>,
}

/// The next step of the response stream to a certificate request: issue a certificate, or wait until a new one is due.
enum Step {
    Issue {
        shared: Arc<Shared>,
        token: weft_model::secret::Secret,
        service: ServiceName,
        request: IssueRequest,
        held: HeldLeaves,
    },
    Wait {
        shared: Arc<Shared>,
        issued: CsrResponse,
        _held: HeldLeaves,
    },
}

pub(super) fn service(shared: Arc<Shared>) -> Certificates {
    let issuer = Issuer { shared, quota: Mutex::default() };
    CertificateServiceServer::new(issuer).max_decoding_message_size(REQUEST_BYTES_MAX)
}

#[tonic::async_trait]
impl CertificateService for Issuer {
    type IssueStream = BoxStream<'static, Result<IssueResponse, Status>>;

    async fn issue(&self, request: Request<IssueRequest>) -> Result<Response<Self::IssueStream>, Status> {
        let IssueRequest { proxy_id, node_name, .. } = request.get_ref();
        // After a change of the CA, all proxies get their certificates together with the new roots.
        self.shared.resync.wait(&self.shared.store, node_name).await;

        let (proxy, service) = Authenticator(self.shared.clone()).authenticate(&request, proxy_id, node_name)?;
        let token = weft_xds::authenticator::token(&request);
        let shared = Arc::clone(&self.shared);
        let (_, call, request) = request.into_parts();

        if !request.current.is_empty() && shared.lags_behind_proxies() {
            return Err(Status::unavailable("the cluster is being rebuilt, and the proxy keeps its certificate"));
        }
        if !self.quota.lock().take(&proxy, Instant::now()) {
            return Err(Status::resource_exhausted("this proxy has requested too many certificates; try again later"));
        }

        shared.audit("certify", &token, &call, Some(&proxy), Ok(&service));
        let held = shared.own_leaves.of(&proxy);
        let steps = stream::try_unfold(Step::Issue { shared, token, service, request, held }, Step::take);
        Ok(Response::new(steps.boxed()))
    }
}

impl Step {
    /// Performs this step of the response stream. The stream ends when a new certificate is due: the proxy then sends
    /// another request.
    async fn take(self) -> Result<Option<(IssueResponse, Self)>, Status> {
        match self {
            Self::Issue { shared, token, service, request, held } => {
                let IssueRequest { signing_request, current, .. } = request;
                // The box keeps what only signing needs out of the stream, which lives as long as the certificate.
                let issued = Box::pin(shared.authority.sign_csr(
                    &service,
                    &shared.acl.or_default(&token),
                    &signing_request,
                    &current,
                ))
                .await;
                let mut issued = issued.inspect_err(|_| held.note_failure()).map_err(status)?;

                // If the token was deleted meanwhile, the leaf might not identify it, and would escape revocation.
                if shared.acl.enabled() && shared.acl.bearer(&token, &shared.store.current()).is_err() {
                    return Err(Status::permission_denied("ACL not found"));
                }

                // Record the leaf's validity and root, so that a proxy with an unusable leaf is not reported as in
                // sync.
                held.set([(issued.validity.clone(), issued.root_id.clone())]);
                // An empty chain tells the proxy to keep its current certificate.
                let response = IssueResponse { certificate_chain: issued.chain.take().unwrap_or_default() };
                Ok(Some((response, Self::Wait { shared, issued, _held: held })))
            }
            Self::Wait { shared, mut issued, _held } => tokio::select! {
                () = issued.due() => Ok(None),
                () = shared.store.waits_ended() => Err(Status::unavailable("the server is shutting down")),
            },
        }
    }
}

fn status(error: AuthorityError) -> Status {
    match error {
        AuthorityError::Invalid(why) => Status::invalid_argument(why),
        AuthorityError::Unavailable(why) => Status::unavailable(why),
    }
}
