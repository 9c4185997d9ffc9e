//! Lookups in other datacenters: DNS names with a datacenter, and the failover of prepared queries.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use weft_calls::{Call, Message};
use weft_dns::{Handler, Settings, Transport};
use weft_host::access::AccessControl as _;
use weft_host::{Datacenters as _, nearest_first};
use weft_model::acl::{AccessLevel, Authorizer, Fallback, NamedResource, Permission, Template};
use weft_model::prepared_query::ServiceQuery;
use weft_model::replication::{ImportedInstance, Origin};
use weft_model::secret::Secret;
use weft_model::{Datacenter, ErrorCode, NodeName};
use weft_state::{FailoverResult, Instance, State, StateView, secret_hash};

use super::Datacenters;

/// Asks a datacenter for the response to a DNS request.
pub(super) const DNS: Call<DnsQuestion, Vec<u8>> = Call::new("/weft/datacenter/dns");

/// Asks a datacenter to run a prepared query without its failover.
pub(super) const QUERY: Call<ServiceQuery, Vec<ImportedInstance>> = Call::new("/weft/datacenter/query");

/// The same two lookups for the DNS server of a machine, whose token is not known in other datacenters.
pub(super) const MACHINE_DNS: Call<DnsQuestion, Vec<u8>> = Call::new("/weft/datacenter/machine-dns");
pub(super) const MACHINE_QUERY: Call<ServiceQuery, Vec<ImportedInstance>> = Call::new("/weft/datacenter/machine-query");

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
        let question = DnsQuestion { request, is_tcp: transport == Transport::Tcp, from, settings };
        async move {
            let answer = self.look_up(&name, &token, (DNS, MACHINE_DNS), &question).await;
            answer.inspect_err(|why| tracing::debug!(why, "cannot forward a DNS query")).ok()
        }
        .boxed()
    }

    fn fail_over(&self, query: ServiceQuery, token: Secret) -> BoxFuture<'_, FailoverResult> {
        self.try_others(query, token).boxed()
    }
}

impl Datacenters {
    /// Sends a lookup to another datacenter. An independent one would refuse this one's token, and must not learn it.
    async fn look_up<Q: Message, A: Message>(
        &self,
        name: &Datacenter,
        token: &Secret,
        (usual, of_machine): (Call<Q, A>, Call<Q, A>),
        question: &Q,
    ) -> Result<A, String> {
        let link = self.link(name).ok_or("the datacenter is not known")?;
        let no_token = Secret::default();
        if self.registry().is_member(name) {
            if !self.is_of_machine(token) {
                return link.ask(usual, question, token, LOOKUP_MAX).await;
            }
            match link.ask(of_machine, question, &no_token, LOOKUP_MAX).await {
                Err(why) if ErrorCode::of(&why) == Some(ErrorCode::Unsupported) => {}
                answer => return answer,
            }
        }
        link.ask(usual, question, &no_token, LOOKUP_MAX).await
    }

    /// Whether a token is that of a machine's agent, and may still read all names here.
    fn is_of_machine(&self, secret: &Secret) -> bool {
        let state = self.registry().store.current();
        let view = StateView::new(&state);
        let Some(token) = view.token_by_secret(&secret_hash(secret)) else { return false };

        let nodes = token.value.identities.nodes.iter().map(|identity| NodeName::from(identity.node.as_str()));
        let mut machines = nodes.filter_map(|node| view.machines().get(&node));
        if !machines.any(|machine| machine.agent_token == token.value.accessor) {
            return false;
        }

        let reads_all = |resource| {
            let permission = Permission::Prefix(resource, String::new(), AccessLevel::Read);
            self.0.parts.acl.bearer(secret, &state).is_ok_and(|bearer| bearer.authorizer.allows(&permission))
        };
        reads_all(NamedResource::Node) && reads_all(NamedResource::Service)
    }

    /// The permissions for a lookup of a machine in `caller`. A datacenter grants them to the members of its federation once
    /// it has machines itself; until then, such a lookup counts as one without a token.
    pub(super) fn machine_access(&self, caller: &Datacenter) -> Arc<dyn weft_dns::AccessControl> {
        let has_machines = !StateView::new(&self.registry().store.current()).machines().is_empty();
        if has_machines && self.registry().is_member(caller) {
            Arc::new(MachineAccess)
        } else {
            self.0.parts.acl.for_dns(Secret::default())
        }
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
            if self.link(&name).is_none() {
                continue;
            }

            result.attempts += 1;
            let found = self
                .look_up(&name, &token, (QUERY, MACHINE_QUERY), &ServiceQuery { peer: String::new(), ..query.clone() })
                .await
                .unwrap_or_else(|why| {
                    tracing::debug!(datacenter = %name, why, "cannot run a prepared query");
                    Vec::new()
                });

            if !found.is_empty() {
                let instances = found.iter().map(|instance| Instance::of_imported(instance, 0, 0));
                let translates = self.registry().config.translates_addresses;
                result.instances =
                    instances.map(|instance| if translates { instance.at_wan_address() } else { instance }).collect();
                result.datacenter = Some(name);
                break;
            }
        }
        result
    }

    /// Runs a prepared query on the instances that were imported from a cluster peer.
    fn query_peer(&self, query: &ServiceQuery, peer: &str, token: &Secret) -> Vec<Instance> {
        let state = self.registry().store.current();
        let acl = &self.0.parts.acl;
        if acl.enabled() && !acl.bearer(token, &state).is_ok_and(|bearer| bearer.authorizer.reads_imported()) {
            return Vec::new();
        }
        StateView::new(&state).query_instances(&ServiceQuery { peer: peer.to_owned(), ..query.clone() }, false)
    }

    /// Runs a prepared query of another datacenter, with the permissions of its caller's token.
    pub(super) fn answer_query(&self, query: &ServiceQuery, token: &Secret) -> Result<Vec<ImportedInstance>, String> {
        let state = self.registry().store.current();
        let acl = &self.0.parts.acl;
        let bearer =
            acl.enabled().then(|| acl.bearer(token, &state)).transpose().map_err(|_| ErrorCode::AclNotFound)?;
        Ok(self.readable_instances(query, bearer.map(|bearer| bearer.authorizer).as_deref()))
    }

    /// Runs a prepared query for the DNS server of a machine in `caller`.
    pub(super) fn answer_machine_query(&self, query: &ServiceQuery, caller: &Datacenter) -> Vec<ImportedInstance> {
        let authorizer = self.machine_access(caller).authorizer(&self.registry().store.current());
        self.readable_instances(query, authorizer.as_deref())
    }

    fn readable_instances(&self, query: &ServiceQuery, authorizer: Option<&Authorizer>) -> Vec<ImportedInstance> {
        let state = self.registry().store.current();
        let may_read = |resource, name: &str| {
            let permission = Permission::Named(resource, name.to_owned(), AccessLevel::Read);
            authorizer.is_none_or(|authorizer| authorizer.allows(&permission))
        };
        let mut instances = StateView::new(&state).query_instances(query, false);
        instances.retain(|Instance { node, service, .. }| {
            may_read(NamedResource::Node, node.value.name.as_str())
                && may_read(NamedResource::Service, service.value.name.as_str())
        });
        instances.iter().map(Instance::exported).collect()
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

/// The permissions that the DNS server of every machine has in its own datacenter.
struct MachineAccess;

impl weft_dns::AccessControl for MachineAccess {
    fn authorizer(&self, _: &State) -> Option<Arc<Authorizer>> {
        Some(Arc::new(Authorizer::new(Template::Dns.rules(""), Fallback::Deny)))
    }

    fn token(&self) -> Secret {
        Secret::default()
    }
}
