//! Lookups in other datacenters: DNS names with a datacenter, and the failover of prepared queries.

use std::net::IpAddr;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use weft_api::access::AccessControl as _;
use weft_api::host::{Datacenters as _, nearest_first};
use weft_calls::Call;
use weft_dns::{Handler, Settings, Transport};
use weft_model::Datacenter;
use weft_model::acl::{AccessLevel, NamedResource, Permission};
use weft_model::prepared_query::ServiceQuery;
use weft_model::replication::{ImportedInstance, Origin};
use weft_model::secret::Secret;
use weft_state::{FailoverResult, Instance, StateView};

use super::Datacenters;

/// Asks a datacenter for the response to a DNS request.
pub(super) const DNS: Call<DnsQuestion, Vec<u8>> = Call::new("/weft/datacenter/dns");

/// Asks a datacenter to run a prepared query without its failover.
pub(super) const QUERY: Call<ServiceQuery, Vec<ImportedInstance>> = Call::new("/weft/datacenter/query");

/// The time that each datacenter gets for a lookup.
const LOOKUP_MAX: Duration = Duration::from_secs(2);

/// A DNS request, with the settings of the agent that has received it.
#[derive(Serialize, Deserialize)]
pub(super) struct DnsQuestion {
    request: Vec<u8>,
    is_tcp: bool,
    from: Option<IpAddr>,
    settings: Settings,
}

impl weft_dns::OtherDatacenters for Datacenters {
    fn ask(
        &self,
        request: Vec<u8>,
        transport: Transport,
        from: Option<IpAddr>,
        mut settings: Settings,
        token: Secret,
    ) -> BoxFuture<'_, Option<Vec<u8>>> {
        settings.has_wan_addresses = self.registry().config.translates_addresses;
        let name = Datacenter::from(&settings.datacenter);
        let (link, token) = (self.link(&name), self.token_for(&name, &token));
        let question = DnsQuestion { request, is_tcp: transport == Transport::Tcp, from, settings };
        async move {
            let answer = link?.ask(DNS, &question, &token, LOOKUP_MAX).await;
            answer.inspect_err(|why| tracing::debug!(why, "cannot forward a DNS query")).ok()
        }
        .boxed()
    }

    fn fail_over(&self, query: ServiceQuery, token: Secret) -> BoxFuture<'_, FailoverResult> {
        self.try_others(query, token).boxed()
    }
}

impl Datacenters {
    /// The token for a lookup in another datacenter. An independent one would refuse this one's, and must not learn it.
    fn token_for(&self, name: &Datacenter, token: &Secret) -> Secret {
        if self.registry().is_member(name) { token.clone() } else { Secret::default() }
    }

    /// Runs a prepared query in its failover datacenters, one after the other, until one has instances.
    pub(super) async fn try_others(&self, query: ServiceQuery, token: Secret) -> FailoverResult {
        let mut result = FailoverResult::default();
        for origin in query.failover.order(&nearest_first(&self.links())) {
            let name = match origin {
                Origin::Datacenter(name) => name,
                Origin::Peer(peer) => {
                    let instances = self.query_peer(&query, &peer, &token);
                    result.attempts += 1;
                    if instances.is_empty() {
                        continue;
                    }
                    return FailoverResult { peer: Some(peer), instances, ..result };
                }
            };
            let Some(link) = self.link(&name) else { continue };
            result.attempts += 1;
            let token = self.token_for(&name, &token);
            let found: Vec<ImportedInstance> = link
                .ask(QUERY, &ServiceQuery { peer: String::new(), ..query.clone() }, &token, LOOKUP_MAX)
                .await
                .unwrap_or_else(|why| {
                    tracing::debug!(datacenter = %name, why, "cannot run a prepared query");
                    Vec::new()
                });
            if !found.is_empty() {
                let instances = found.iter().map(|instance| Instance::of_imported(instance, 0, 0));
                let translates = self.registry().config.translates_addresses;
                result.instances = instances.map(|one| if translates { one.at_wan_address() } else { one }).collect();
                result.datacenter = Some(name);
                break;
            }
        }
        result
    }

    /// Runs a prepared query on the instances that were imported from a cluster peer.
    fn query_peer(&self, query: &ServiceQuery, peer: &str, token: &Secret) -> Vec<Instance> {
        let (state, acl) = (self.registry().store.current(), &self.0.parts.acl);
        if acl.enabled() && !acl.bearer(token, &state).is_ok_and(|bearer| bearer.authorizer.reads_imported()) {
            return Vec::new();
        }
        StateView::new(&state).query_instances(&ServiceQuery { peer: peer.to_owned(), ..query.clone() }, false)
    }

    /// Runs a prepared query of another datacenter, with the permissions of its caller's token.
    pub(super) fn answer_query(&self, query: &ServiceQuery, token: &Secret) -> Result<Vec<ImportedInstance>, String> {
        let (state, acl) = (self.registry().store.current(), &self.0.parts.acl);
        let bearer = acl.enabled().then(|| acl.bearer(token, &state)).transpose().map_err(|_| "ACL not found")?;
        let may_read = |resource, name: &str| {
            let permission = Permission::Named(resource, name.to_owned(), AccessLevel::Read);
            bearer.as_ref().is_none_or(|bearer| bearer.authorizer.allows(&permission))
        };
        let mut instances = StateView::new(&state).query_instances(query, false);
        instances.retain(|Instance { node, service, .. }| {
            may_read(NamedResource::Node, node.value.name.as_str())
                && may_read(NamedResource::Service, service.value.name.as_str())
        });
        Ok(instances.iter().map(Instance::exported).collect())
    }

    /// Answers a DNS request of another datacenter with a handler that has the permissions of its token.
    pub(super) async fn answer_dns(&self, names: Handler, question: DnsQuestion) -> Result<Vec<u8>, String> {
        let DnsQuestion { request, is_tcp, from, settings } = question;
        let own: &Datacenter = self.registry().name();
        if settings.datacenter != own.as_str() {
            return Err(format!("this is datacenter {own}"));
        }
        let transport = if is_tcp { Transport::Tcp } else { Transport::Udp };
        let response = names.with_settings(settings).respond(&request, transport, from).await;
        response.ok_or_else(|| "the message has no DNS request".to_owned())
    }
}
