//! DNS answers that need another datacenter.

use std::net::IpAddr;

use futures::future::BoxFuture;
use weft_model::prepared_query::ServiceQuery;
use weft_model::secret::Secret;
use weft_state::FailoverResult;

use crate::settings::Settings;
use crate::truncate::Transport;

/// The connections of a server to other datacenters. They answer with the permissions of `token`.
pub trait OtherDatacenters: Send + Sync {
    /// Lets the datacenter in `settings` answer a DNS request in wire format. `None` if it does not answer.
    fn ask(
        &self,
        request: Vec<u8>,
        transport: Transport,
        from: Option<IpAddr>,
        settings: Settings,
        token: Secret,
    ) -> BoxFuture<'_, Option<Vec<u8>>>;

    /// Runs a prepared query in its failover datacenters until one has instances.
    fn fail_over(&self, query: ServiceQuery, token: Secret) -> BoxFuture<'_, FailoverResult>;
}
