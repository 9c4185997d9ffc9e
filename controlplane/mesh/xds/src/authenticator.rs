//! Authenticates the gRPC calls that proxies make besides xDS, by the rules of xDS streams.

use std::sync::Arc;

use tonic::service::Interceptor;
use tonic::{Extensions, Request, Status};
use weft_mesh::ProxyId;
use weft_model::ServiceName;
use weft_model::secret::Secret;
use weft_proto::envoy::core::Node;
use weft_proto::google::protobuf::value::Kind;

use crate::source::StreamRefused;

/// The rules that admit xDS streams.
pub trait Admission: Send + Sync {
    /// The registered proxy with this service ID and node, and its service. An empty `node_name` means the node of the
    /// agent that the proxy is connected to.
    ///
    /// # Errors
    /// The proxy is unknown, or the token may not write its service.
    fn proxy(
        &self,
        token: &Secret,
        call: &Extensions,
        id: &str,
        node_name: &str,
    ) -> Result<(ProxyId, ServiceName), StreamRefused>;

    /// # Errors
    /// The token may run the proxy of no service.
    fn any_proxy(&self, token: &Secret, call: &Extensions) -> Result<(), StreamRefused>;
}

/// Finds the service of the proxy that sends a gRPC request. Cheap to clone.
#[derive(Clone)]
pub struct Authenticator(pub Arc<dyn Admission>);

impl Authenticator {
    /// Applies [`Admission::proxy`] to a request.
    ///
    /// # Errors
    /// The proxy is not admitted.
    pub fn authenticate<T>(
        &self,
        request: &Request<T>,
        id: &str,
        node_name: &str,
    ) -> Result<(ProxyId, ServiceName), Status> {
        Ok(self.0.proxy(&token(request), request.extensions(), id, node_name)?)
    }
}

/// Refuses a token that can run no proxy before a message is read: a decoded message can take a thousand times its size.
impl Interceptor for Authenticator {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.0.any_proxy(&token(&request), request.extensions())?;
        Ok(request)
    }
}

/// The ACL token of a request.
pub fn token<T>(request: &Request<T>) -> Secret {
    Secret::from(request.metadata().get("x-consul-token").and_then(|token| token.to_str().ok()).unwrap_or_default())
}

/// The catalog node that a proxy names in the metadata of its xDS node; empty if it names none.
#[must_use]
pub fn node_name(node: &Node) -> &str {
    let value = node.metadata.as_ref().and_then(|metadata| metadata.fields.get("node_name")?.kind.as_ref());
    if let Some(Kind::StringValue(name)) = value { name } else { "" }
}
