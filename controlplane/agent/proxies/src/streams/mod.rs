//! The source of the resources on ADS streams: compiled for each proxy from the state and its leaf certificate.
//!
//! ```text
//! node of the stream ─> Proxies::open ─> ProxyStream: state or leaf changes ─> compile ─> Offer
//! ```
//!
//! A proxy may have had a newer configuration from another server. So a stream begins only when the leader has confirmed
//! that this server's state is current. Without a leader, a proxy gets a configuration if it has none, or for a limited
//! time if it is not ahead of this server and has the same rules.
//!
//! The xDS node ID is the service ID of the sidecar or gateway. Its catalog node is the one in the xDS node metadata, or else that
//! of the client agent that forwards the stream, or of this agent. When a proxy is deregistered, its stream ends with
//! an error that says so; the proxy keeps its configuration, as Envoy does without a control plane. Its next
//! stream waits for a registration, so that writes of policy know that the proxy still runs.
//!
//! A proxy that holds its own private key gets its leaf from `certificates`, under the same authorization rules.

mod advice;
mod audit;
mod certificate_quota;
mod certificates;
mod freshness;
mod gateway_leaves;
mod held_leaves;
mod holders;
mod impact;
pub(crate) mod ledger;
mod notices;
mod pool;
mod resources;
mod resync;
mod stream;
mod sync_state;
mod tap;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::Extensions;
use weft_calls::Handlers;
use weft_host::access::{AccessControl, BearerName, UnknownToken};
use weft_host::advice::AdviceTable;
use weft_host::forwarded::OnBehalf;
use weft_host::{PROXY_HOLDERS, PROXY_RESOURCES};
use weft_mesh::plan::{ListenerForm, without_ipv6};
use weft_mesh::revoked::{RevokedForm, RevokedSearch};
use weft_mesh::{Mesh, Notice, ProxyId};
use weft_model::acl::{AccessLevel, NamedResource, Permission};
use weft_model::catalog::Node;
use weft_model::envoy::LISTENER_FORM;
use weft_model::mutant::{self, Mutant};
use weft_model::secret::Secret;
use weft_model::{NodeName, ServiceName, Topic};
use weft_proto::certificate::OWN_KEY;
use weft_proto::envoy;
use weft_proto::google::protobuf::value::Kind as Value;
use weft_raft::{Raft, ReadError};
use weft_state::{State, StateView, Store};
use weft_xds::authenticator::{Admission, Authenticator, node_name};
use weft_xds::ledger::Ledger;
use weft_xds::resources::SharedResources;
use weft_xds::source::{Opening, ResourceSource, StreamRefused, TapSwitches};

use crate::authority::LocalAuthority;
use crate::rollout::acknowledgements;
use crate::rollout::deregistered::Deregistered;
pub use certificates::Certificates;
use held_leaves::OwnLeaves;
use holders::Holders;
pub use ledger::LedgerView;
use notices::LoggedNotices;
use stream::{KeyHolder, ProxyFeatures, ProxyStream};
use tap::Tap;

/// The value by which the built-in proxy asks for its form of listeners, in the xDS node metadata. Older servers know only
/// numbers there, and send listeners that do not report.
pub const BUILT_IN_PROXY_FORM: &str = "own-proxy";

/// The same for `weft connect grpc`.
pub const PROXYLESS_FORM: &str = "proxyless";

/// How long a new xDS stream waits for a current state. After this time, a proxy without resources gets the newest
/// state of this server, so that proxies start without a leader too. A proxy that may be ahead keeps its resources.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// How long a server without a leader keeps a proxy that it has taken over. The other servers may have a majority.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(30);

/// How often a stream checks whether a rebuilt cluster has caught up.
const REBUILD_CHECK: Duration = Duration::from_millis(100);

/// The source of the resources on all ADS streams.
pub struct Proxies {
    shared: Arc<Shared>,
    taps: Option<TapSwitches>,
}

/// The data that all ADS streams share.
struct Shared {
    store: Arc<Store>,
    authority: LocalAuthority,
    /// Lets the checks of this agent's sidecars run soon.
    probe_sidecars: Box<dyn Fn() + Send + Sync>,
    acl: Arc<dyn AccessControl>,
    resources: Arc<SharedResources>,
    pool: pool::CompilePool,
    logged_notices: LoggedNotices,
    deregistered: Deregistered,
    own_leaves: OwnLeaves,
    holders: Holders,
    advice: AdviceTable,
    resync: resync::ResyncHold,
    /// This agent's node.
    node: NodeName,
    /// A weak reference, because open xDS streams must not keep the Raft of a stopped server alive.
    raft: Weak<Raft>,
}

impl Proxies {
    /// Creates the source of xDS resources for the server on `node`. `probe_sidecars` is called when a proxy of this
    /// node connects, to run its health check early. Taps stay off until `with_taps` is called.
    pub fn new(
        store: Arc<Store>,
        node: &Node,
        mesh: Arc<Mesh>,
        authority: LocalAuthority,
        probe_sidecars: Box<dyn Fn() + Send + Sync>,
        acl: Arc<dyn AccessControl>,
        raft: &Arc<Raft>,
    ) -> Self {
        let shared = Shared {
            store,
            authority,
            probe_sidecars,
            acl,
            resources: SharedResources::new(mesh),
            pool: pool::CompilePool::default(),
            logged_notices: LoggedNotices::default(),
            deregistered: Deregistered::default(),
            own_leaves: OwnLeaves::default(),
            holders: Holders::default(),
            advice: AdviceTable::default(),
            resync: resync::ResyncHold::default(),
            node: node.name.clone(),
            raft: Arc::downgrade(raft),
        };

        Self { shared: Arc::new(shared), taps: None }
    }

    /// Lets the proxies of the services that are tapped send their requests.
    pub fn with_taps(self, taps: TapSwitches) -> Self {
        Self { taps: Some(taps), ..self }
    }

    /// The table through which the advisors of Envoys change the endpoints on their streams.
    pub fn advice(&self) -> AdviceTable {
        self.shared.advice.clone()
    }

    /// The cache of the resources that the streams share.
    pub fn shared_resources(&self) -> Arc<SharedResources> {
        Arc::clone(&self.shared.resources)
    }

    /// Authenticates the other gRPC calls of proxies.
    pub fn authenticator(&self) -> Authenticator {
        Authenticator(self.shared.clone())
    }

    /// Tells other servers about the proxies of this one, whose streams are in `ledger`.
    pub fn serve(&self, member: &mut Handlers, ledger: &Ledger) {
        member.add(PROXY_RESOURCES, ledger, resources::answer);
        member.add(PROXY_HOLDERS, &self.shared.holders, async |holders, proxies| Ok(holders.of(proxies)));
        member.add(sync_state::PROXY_STREAMS, ledger, async |ledger, query| Ok(sync_state::answer(&ledger, query)));
        let Shared { raft, store, deregistered, .. } = &*self.shared;
        let parts = (raft.clone(), Arc::clone(store), ledger.clone(), deregistered.clone());
        member.add(acknowledgements::PROXY_ACKS, &parts, async |(raft, store, ledger, deregistered), question| {
            acknowledgements::answer(&raft, &store, &ledger, &deregistered, question).await
        });
        member.add(acknowledgements::PROXIES_PENDING, &parts, async |(raft, _, ledger, _), question| {
            acknowledgements::answer_pending(&raft, &ledger, question).await
        });
    }

    /// Makes the plans of dry runs.
    pub fn planner(&self) -> impact::Planner {
        impact::Planner::new(Arc::clone(&self.shared.resources))
    }

    /// The service that issues certificates for proxies with their own keys.
    pub fn certificates(&self) -> Certificates {
        certificates::service(Arc::clone(&self.shared))
    }
}

impl ResourceSource for Proxies {
    type Subscription = ProxyStream;

    /// Authorizes a new xDS stream, after waiting until this server's state is fit to serve it. A proxy that `resumes`
    /// already has a configuration, which must not be replaced with an older one.
    async fn open(&self, opening: Opening) -> Result<ProxyStream, StreamRefused> {
        let shared = Arc::clone(&self.shared);
        // This precedes the authorization, because the controller also brings back the proxy's token.
        shared.resync.wait(&shared.store, node_name(&opening.node)).await;

        // Asks the leader to confirm that this server's state is current. Without confirmation, a resuming proxy is
        // refused, unless this server has reached the Raft index of the proxy's configuration.
        let mut is_confirmed = shared.wait_current(&opening).await?;

        let forwarding_agent = opening.extensions.get::<OnBehalf>();
        let default_node = forwarding_agent.map_or(&shared.node, |agent| &agent.node);
        let proxy = identify(&opening.node, default_node);
        let token = opening.token.clone().unwrap_or_default();
        // A resuming proxy that is not in the catalog may wait here, without a timeout, until it is registered.
        let has_waited = shared.wait_registered(&opening, &token, &proxy).await;
        if has_waited {
            // The earlier confirmation is out of date.
            is_confirmed = shared.wait_current(&opening).await?;
        }
        // Refuses an unregistered proxy, and a token without `service:write` for the proxy's service.
        let admitted = shared.admit(&shared.store.current(), &token, &proxy);
        shared.audit("connect", &token, &opening.extensions, Some(&proxy), admitted.as_ref());
        let service = admitted?;
        shared.record_holder(&proxy, &token);

        // While the cluster is being rebuilt, a running proxy may have newer roots and endpoints than the state.
        while opening.resumes && shared.lags_behind_proxies() {
            sleep(REBUILD_CHECK).await;
        }
        if proxy.node == shared.node {
            // The proxy is about to open its listeners: probe it soon, so that its check turns passing.
            (shared.probe_sidecars)();
        }

        let features = proxy_features(&opening.node);
        let is_built_in_proxy = features.listeners == ListenerForm::BuiltInProxy;
        let switches = if features.listeners.reports() { self.taps.clone() } else { None };
        let tap = Tap::new(switches, is_built_in_proxy);
        let mut stream = ProxyStream::new(shared, proxy, token, service, features, tap)?;

        // Without a leader's confirmation, this server keeps a running proxy only for a limited time.
        if opening.resumes && !is_confirmed {
            stream.confirm_at = Some(tokio::time::Instant::now() + UNCONFIRMED_MAX);
        }
        // A proxy that loads destinations on demand names its initial addresses in its node metadata. A resuming Envoy
        // is assumed to have all destinations from its earlier stream.
        let is_running_envoy = opening.resumes && !is_built_in_proxy;
        Ok(stream.with_asked(weft_xds::ads::first_asked(&opening.node, opening.protocol), is_running_envoy))
    }
}

impl Admission for Shared {
    fn proxy(
        &self,
        token: &Secret,
        call: &Extensions,
        id: &str,
        node_name: &str,
    ) -> Result<(ProxyId, ServiceName), StreamRefused> {
        let proxy = proxy_id(id, node_name, call.get::<OnBehalf>().map_or(&self.node, |agent| &agent.node));
        let admitted = self.admit(&self.store.current(), token, &proxy);
        let service = admitted.inspect_err(|refusal| self.audit("connect", token, call, Some(&proxy), Err(refusal)))?;
        Ok((proxy, service))
    }

    fn any_proxy(&self, token: &Secret, call: &Extensions) -> Result<(), StreamRefused> {
        self.admit_any(&self.store.current(), token)
            .inspect_err(|refusal| self.audit("connect", token, call, None, Err(refusal)))
    }
}

impl Shared {
    /// Whether the cluster is being rebuilt, so that running proxies may have later roots and endpoints than the state.
    fn lags_behind_proxies(&self) -> bool {
        if mutant::active(Mutant::RebuildConfiguresEarly) {
            return false;
        }
        let state = self.store.current();
        StateView::new(&state).ca().is_none() || state.is_catching_up(weft_host::now())
    }

    /// Waits until this server's state is current, for at most [`CATCH_UP_MAX`].
    async fn confirm(&self) -> Result<(), String> {
        let caught_up = async { self.raft.upgrade().ok_or(ReadError::ShuttingDown)?.read_index().await };
        match timeout(CATCH_UP_MAX, caught_up).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no confirmation within {CATCH_UP_MAX:?}")),
        }
    }

    /// Returns whether the state is confirmed. If not, a proxy with resources is refused, unless it tells that they come
    /// from a state which this server has reached.
    async fn wait_current(&self, opening: &Opening) -> Result<bool, StreamRefused> {
        if mutant::active(Mutant::UnconfirmedStream) {
            return Ok(true);
        }
        let Err(why) = self.confirm().await else { return Ok(true) };

        let index = self.store.current().index();
        let is_behind = match metadata(&opening.node, weft_names::nonce::INDEX_METADATA) {
            Some(Value::StringValue(held)) => !held.parse().is_ok_and(|held: u64| held <= index),
            Some(_) | None => true,
        };
        if opening.resumes && is_behind {
            let why = format!("this server may have an older configuration than the proxy, which keeps its own: {why}");
            return Err(StreamRefused::Unavailable(why));
        }

        tracing::debug!(proxy = opening.node.id, why, "the xDS stream begins with a state that may not be current");
        Ok(false)
    }

    /// Lets the stream of a proxy that has resources and no registration wait for one. Returns whether it has waited.
    async fn wait_registered(&self, opening: &Opening, token: &Secret, proxy: &ProxyId) -> bool {
        if !opening.resumes || identity(&self.store.current(), proxy).is_ok() {
            return false;
        }

        // A proxy that names no node may be registered with another server, which it tries after a refusal.
        let has_node = !node_name(&opening.node).is_empty() || opening.extensions.get::<OnBehalf>().is_some();
        let claimed_service = || has_node.then(|| opening.node.cluster.as_str().into());
        let Some(service) = self.deregistered.service_of(proxy).or_else(claimed_service) else { return false };
        let need = Permission::Named(NamedResource::Service, service.to_string(), AccessLevel::Write);
        if self.require(&self.store.current(), token, &need).is_err() {
            return false;
        }

        tracing::warn!(proxy = proxy.id.as_str(), "a proxy runs without a registration, and keeps its former rules");
        let stream = self.deregistered.waiting(proxy, service);
        let mut changes = self.store.subscribe(BTreeSet::from([Topic::Instance(proxy.node.clone(), proxy.id.clone())]));
        while identity(&self.store.current(), proxy).is_err() {
            changes.changed().await;
        }
        stream.registered();
        true
    }

    fn record_holder(&self, proxy: &ProxyId, token: &Secret) {
        let state = self.store.current();
        if self.acl.enabled()
            && let Ok(bearer) = self.acl.bearer(token, &state)
            && let BearerName::Token(accessor) = bearer.name
        {
            self.holders.opened(proxy, weft_state::holders::holder(accessor), &state);
        }
    }

    /// Logs the notices about a proxy's ignored settings that were not logged before.
    fn log_notices(&self, state: &State, proxy: &ProxyId, notices: Vec<Notice>) {
        let view = StateView::new(state);
        self.logged_notices.update(proxy, notices, |known| view.own_service(&known.node, &known.id).is_some());
    }

    /// Authorizes an xDS stream: the token needs `service:write` for the proxy's service, whose identity the proxy then
    /// gets.
    fn admit(&self, state: &State, token: &Secret, proxy: &ProxyId) -> Result<ServiceName, StreamRefused> {
        // Without any `service:write` permission, do not reveal which proxies exist.
        let service =
            identity(state, proxy).map_err(|unknown| self.admit_any(state, token).err().unwrap_or(unknown))?;
        let need = Permission::Named(NamedResource::Service, service.as_str().to_owned(), AccessLevel::Write);
        self.require(state, token, &need).inspect_err(|refusal| {
            if matches!(refusal, StreamRefused::Denied(_)) {
                tracing::info!(target: "weft::audit", proxy = proxy.id.as_str(), lacks = %need, "xDS refused");
            }
        })?;
        Ok(service)
    }

    /// Checks that the token may run the proxy of some service.
    fn admit_any(&self, state: &State, token: &Secret) -> Result<(), StreamRefused> {
        self.require(state, token, &Permission::Any(NamedResource::Service, AccessLevel::Write))
    }

    fn require(&self, state: &State, token: &Secret, need: &Permission) -> Result<(), StreamRefused> {
        if !self.acl.enabled() {
            return Ok(());
        }

        let bearer = self.acl.bearer(token, state);
        let bearer = bearer.map_err(|UnknownToken| StreamRefused::Unauthenticated(with_remedy("ACL not found")))?;
        if !bearer.authorizer.allows(need) {
            return Err(StreamRefused::Denied(with_remedy(&bearer.lacks(need))));
        }
        Ok(())
    }
}

/// Adds a remedy to the reason for which an xDS stream is refused. The error appears in the sidecar's log.
fn with_remedy(why: &str) -> String {
    let why = why.trim_end_matches('.');
    format!(
        "{why}. Start the sidecar with a --token that has service:write for its service, or set acl.tokens.default. \
         For a pod, run \"weft k8s check\" instead"
    )
}

fn identify(node: &envoy::core::Node, default_node: &NodeName) -> ProxyId {
    proxy_id(&node.id, node_name(node), default_node)
}

/// What a proxy says about itself in its xDS node.
fn proxy_features(node: &envoy::core::Node) -> ProxyFeatures {
    let has_feature = |name: &str| node.client_features.iter().any(|feature| feature == name);

    let key_holder = if has_feature(OWN_KEY) { KeyHolder::Proxy } else { KeyHolder::Agent };
    let envoy = weft_xds::ads::envoy_version(node);
    let listeners = listener_form(node).for_envoy(envoy);
    let reports_plain_callers = if listeners == ListenerForm::BuiltInProxy {
        has_feature(weft_names::PLAIN_CALLERS_FEATURE)
    } else {
        listeners.reports_plain_callers()
    };
    let revoked_form =
        if has_feature(weft_names::holder::REVOKED_LIST_FEATURE) { RevokedForm::List } else { RevokedForm::Lines };
    let revoked_search =
        if has_feature(weft_names::holder::NO_LUA_FEATURE) { RevokedSearch::Rules } else { RevokedSearch::Lua };
    let ignores_networks = listeners == ListenerForm::BuiltInProxy && !has_feature(weft_names::SOURCE_NETWORKS_FEATURE);
    let records_callers = listeners.has_advisor() || has_feature(weft_names::CALLERS_FEATURE);
    let has_ipv6 = !has_feature(without_ipv6::FEATURE);
    let has_paths = listeners != ListenerForm::BuiltInProxy || has_feature(weft_names::gateway_path::FEATURE);
    ProxyFeatures {
        key_holder,
        listeners,
        ignores_networks,
        records_callers,
        reports_plain_callers,
        revoked_form,
        revoked_search,
        has_ipv6,
        has_paths,
        envoy,
    }
}

/// The form of the listeners for which a proxy asks.
fn listener_form(node: &envoy::core::Node) -> ListenerForm {
    let asked = metadata(node, LISTENER_FORM);
    if matches!(asked, Some(Value::StringValue(form)) if form == BUILT_IN_PROXY_FORM) {
        return ListenerForm::BuiltInProxy;
    }
    if matches!(asked, Some(Value::StringValue(form)) if form == PROXYLESS_FORM) {
        return ListenerForm::Proxyless;
    }
    let number = if let Some(Value::NumberValue(number)) = asked { *number } else { 0.0 };
    ListenerForm::numbered(number as u32)
}

fn metadata<'a>(node: &'a envoy::core::Node, key: &str) -> Option<&'a Value> {
    node.metadata.as_ref()?.fields.get(key)?.kind.as_ref()
}

/// The proxy with this service ID, on the node `node_name` or, if that is empty, on `default_node`.
fn proxy_id(id: &str, node_name: &str, default_node: &NodeName) -> ProxyId {
    let node = if node_name.is_empty() { default_node.clone() } else { NodeName::from(node_name) };
    ProxyId { node, id: id.into() }
}

/// The service whose identity a proxy has: the destination of a sidecar, or a gateway's own name.
fn identity(state: &State, proxy: &ProxyId) -> Result<ServiceName, StreamRefused> {
    let registered = StateView::new(state).own_service(&proxy.node, &proxy.id);
    let service = registered.and_then(|service| service.value.proxy_identity().cloned());
    service.ok_or_else(|| StreamRefused::UnknownProxy(proxy.id.as_str().to_owned()))
}

#[cfg(test)]
mod tests {
    use weft_proto::envoy::core::node::UserAgentVersionType;
    use weft_proto::google::protobuf;
    use weft_proto::message;

    use super::*;

    #[test]
    fn the_listeners_of_an_advised_envoy_follow_the_version_that_it_reports() {
        for (number, version, expected) in [
            (8.0, "1.40.0", ListenerForm::Advised),
            (8.0, "1.39.2", ListenerForm::AdvisedWithSpans),
            (8.0, "devel", ListenerForm::Advised),
            (7.0, "1.37.0", ListenerForm::Marking),
        ] {
            let form = message!(protobuf::Value { kind: Some(Value::NumberValue(number)) });
            let node = message!(envoy::core::Node {
                metadata: Some(message!(protobuf::Struct { fields: [(LISTENER_FORM.to_owned(), form)].into() })),
                user_agent_name: "envoy".to_owned(),
                user_agent_version_type: Some(UserAgentVersionType::UserAgentVersion(version.to_owned())),
            });

            assert_eq!(proxy_features(&node).listeners, expected, "form {number} with Envoy {version}");
        }
    }

    #[test]
    fn calls_keep_their_wire_format() {
        PROXY_HOLDERS.assert_wire_format();
        PROXY_RESOURCES.assert_wire_format();
        sync_state::PROXY_STREAMS.assert_wire_format();
        acknowledgements::PROXY_ACKS.assert_wire_format();
        acknowledgements::PROXIES_PENDING.assert_wire_format();
    }
}
