//! The gRPC service that proxies ask about their requests.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use weft_model::ServiceName;
use weft_proto::envoy::core::HeaderValue;
use weft_proto::envoy::rate_limits::rate_limit_response::Code;
use weft_proto::envoy::rate_limits::rate_limit_service_server::{RateLimitService, RateLimitServiceServer};
use weft_proto::envoy::rate_limits::{RateLimitRequest, RateLimitResponse};
use weft_proto::message;
use weft_raft::Raft;
use weft_state::{StateView, Store};

use super::leases::Leases;

/// The size limit of a question in bytes.
const REQUEST_BYTES_MAX: usize = 16 << 10;

/// The tonic server of the service. Cheap to clone.
pub type RateLimits = RateLimitServiceServer<Limiter>;

/// Decides about the requests of proxies.
pub struct Limiter {
    store: Arc<Store>,
    leases: Arc<Leases>,
}

pub fn service(store: Arc<Store>, raft: Arc<Raft>) -> RateLimits {
    let limiter = Limiter { leases: Leases::new(Arc::clone(&store), raft), store };
    RateLimitServiceServer::new(limiter).max_decoding_message_size(REQUEST_BYTES_MAX)
}

impl Limiter {
    /// The service whose limit a question names: `<service>/<key>`.
    fn service(&self, domain: &str) -> Option<ServiceName> {
        let (service, key) = domain.rsplit_once('/')?;
        let service = ServiceName::from(service);
        let state = self.store.current();
        let keys = StateView::new(&state).rate_limit_keys(&service);
        keys.iter().any(|known| known == key).then_some(service)
    }
}

#[tonic::async_trait]
impl RateLimitService for Limiter {
    async fn should_rate_limit(
        &self,
        request: Request<RateLimitRequest>,
    ) -> Result<Response<RateLimitResponse>, Status> {
        let domain = &request.get_ref().domain;
        let service = self.service(domain).ok_or_else(|| Status::permission_denied("the rate limit is unknown"))?;
        let is_allowed = self.leases.take(&service).await;
        let code = if is_allowed { Code::Ok } else { Code::OverLimit };
        let retry_after = message!(HeaderValue { key: "retry-after".to_owned(), value: "1".to_owned() });
        Ok(Response::new(message!(RateLimitResponse {
            overall_code: code.into(),
            response_headers_to_add: if is_allowed { Vec::new() } else { vec![retry_after] },
        })))
    }
}
