//! Authenticates the gRPC calls of proxies by the rules of xDS streams.

use std::sync::Arc;

use tonic::service::Interceptor;
use tonic::{Request, Status};
use weft_agent_link::message::TOKEN;
use weft_api::OnBehalf;
use weft_mesh::ProxyId;
use weft_model::ServiceName;
use weft_model::secret::Secret;

use super::{Shared, proxy_id};

/// Finds the service of the proxy that sends a gRPC request. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Authenticator(pub(super) Arc<Shared>);

impl Authenticator {
    /// The registered proxy that claims this service ID and node, and its service, which the request's token must be
    /// allowed to write. An empty `node_name` means the node of the agent that the proxy is connected to.
    pub(crate) fn authenticate<T>(
        &self,
        request: &Request<T>,
        id: &str,
        node_name: &str,
    ) -> Result<(ProxyId, ServiceName), Status> {
        let own = request.extensions().get::<OnBehalf>().map_or(&self.0.node, |agent| &agent.node);
        let proxy = proxy_id(id, node_name, own);
        let service = self.0.admit(&self.0.store.current(), &token(request), &proxy)?;
        Ok((proxy, service))
    }
}

/// Refuses a token that can run no proxy before a message is read: a decoded message can take a thousand times its size.
impl Interceptor for Authenticator {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.0.admit_any(&self.0.store.current(), &token(&request))?;
        Ok(request)
    }
}

fn token<T>(request: &Request<T>) -> Secret {
    Secret::from(request.metadata().get(TOKEN).and_then(|token| token.to_str().ok()).unwrap_or_default())
}
