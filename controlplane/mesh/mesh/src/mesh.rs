//! Caches the values that the configurations of all proxies share, such as discovery chains and endpoints. Each value
//! is derived once per change.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use weft_model::config_entry::{Destination, InlineCertificate, Protocol};
use weft_model::discovery_chain::Target;
use weft_model::intention::DefaultPolicy;
use weft_model::replication::Origin;
use weft_model::secret::Secret;
use weft_model::{Datacenter, NodeName, ServiceName};
use weft_names::Network;
use weft_state::{State, StateView};

use crate::authz::{self, Authorization, Terms};
use crate::chain::{self, Chain};
use crate::destination_sample::DestinationSample;
use crate::destinations;
use crate::endpoints::{self, Endpoints};
use crate::exposed_checks::{self, ExposedCheck};
use crate::gateway_paths::{self, Reach};
use crate::memo::{Derived, Memo};
use crate::mesh_gateways::{self, GatewayMode};
use crate::peers::ImportedRoutes;
use crate::plan::{self, CachedRoutes, HttpRoutes, ListenerForm, Owners};
use crate::settings::{self, Settings};
use crate::trust::{self, Trust};
use crate::{Notice, no_effect};

/// The settings of this server's configuration that affect the configuration of proxies.
#[derive(Clone, Debug)]
pub struct Scope {
    pub datacenter: Datacenter,
    /// The default intention policy, which applies only while none is stored in the state; see
    /// [`Mesh::default_policy`].
    pub default_policy: DefaultPolicy,
    /// `None`: no sealed key can be opened.
    pub unsealer: Option<Arc<dyn Unsealer>>,
    /// `domain` and `alt_domain`, without a final dot.
    pub dns_domains: Vec<String>,
}

/// Opens the sealed private keys of `inline-certificate` entries with the sealing keys of this server.
pub trait Unsealer: std::fmt::Debug + Send + Sync {
    /// The private key in PEM.
    ///
    /// # Errors
    /// Why the key cannot be opened.
    fn private_key(&self, certificate: &InlineCertificate) -> Result<Secret, UnsealError>;
}

/// Why a server cannot open a sealed key.
#[derive(Debug, thiserror::Error)]
pub enum UnsealError {
    #[error("there is no sealing key")]
    NoSealingKey,
    #[error(
        "this server lacks the sealing key {id}. Add it to connect.ca_seal_key_file; a secondary datacenter needs the \
         key of the primary"
    )]
    UnknownSealingKey { id: String },
    /// The sealed data cannot be decrypted.
    #[error(transparent)]
    Unreadable(Box<dyn std::error::Error + Send + Sync>),
}

/// The private key of an `inline-certificate` entry is not available on this server.
#[derive(Debug, thiserror::Error)]
#[error("the private key of the inline-certificate {certificate} cannot be opened: {cause}")]
pub struct PrivateKeyError {
    certificate: String,
    cause: UnsealError,
}

/// The number of values that each cache can contain before it drops those that no reader holds.
const ROOM: usize = 16_384;
const SMALL_ROOM: usize = 64;

/// A cache of the values that the configurations of all proxies share. Each read notes in the view on which topics of
/// the state the value depends.
#[derive(Debug)]
pub struct Mesh {
    scope: Scope,
    owners: Memo<(), Owners>,
    networks: Memo<bool, BTreeSet<Network>>,
    outside: Memo<(), Vec<(ServiceName, Destination)>>,
    chains: Memo<(ServiceName, Datacenter), Chain>,
    port_chains: Memo<chain::PortKey, Chain>,
    endpoints: Memo<(Target, GatewayMode), Endpoints>,
    imported_routes: Memo<(String, ServiceName), Option<Result<ImportedRoutes, String>>>,
    gateways: Memo<Option<Origin>, Endpoints>,
    reaches: Memo<(Target, GatewayMode), Option<Reach>>,
    authorizations: Memo<(ServiceName, Protocol), Option<Authorization>>,
    exposed_checks: Memo<NodeName, Vec<ExposedCheck>>,
    http_routes: Memo<(ServiceName, ListenerForm), Mutex<HttpRoutes>>,
    settings: Memo<(), Settings>,
    ignored_defaults: Memo<(), Vec<Notice>>,
    trust: Memo<(), Option<Trust>>,
    /// `None`: transparent proxies are planned with all destinations.
    sample: Option<DestinationSample>,
}

impl Mesh {
    /// Creates an empty cache of the values that the configurations of all proxies share.
    #[must_use]
    pub fn new(scope: Scope) -> Self {
        Self::with_room(scope, ROOM)
    }

    /// Creates an empty cache for a client agent, which configures no proxies and so rarely reads a value twice.
    #[must_use]
    pub fn small(scope: Scope) -> Self {
        Self::with_room(scope, SMALL_ROOM)
    }

    fn with_room(scope: Scope, room: usize) -> Self {
        Self {
            scope,
            owners: Memo::with_room(room),
            networks: Memo::with_room(room),
            outside: Memo::with_room(room),
            chains: Memo::with_room(room),
            port_chains: Memo::with_room(room),
            endpoints: Memo::with_room(room),
            imported_routes: Memo::with_room(room),
            gateways: Memo::with_room(room),
            reaches: Memo::with_room(room),
            authorizations: Memo::with_room(room),
            exposed_checks: Memo::with_room(room),
            http_routes: Memo::with_room(8),
            settings: Memo::with_room(room),
            ignored_defaults: Memo::with_room(room),
            trust: Memo::with_room(room),
            sample: None,
        }
    }

    /// Sweeps the caches that are keyed by names; see [`Memo::sweep`].
    pub fn sweep(&self) {
        self.http_routes.sweep();
        self.chains.sweep();
        self.port_chains.sweep();
        self.endpoints.sweep();
        self.imported_routes.sweep();
        self.gateways.sweep();
        self.reaches.sweep();
        self.authorizations.sweep();
        self.exposed_checks.sweep();
    }

    /// The services by their virtual IPs. A reader notes the topics of the addresses that it looks up.
    pub(crate) fn owners(&self, state: &State) -> Arc<Derived<Owners>> {
        self.owners.get(state, &(), plan::owners)
    }

    /// See [`StateView::mesh_networks`].
    pub(crate) fn networks(&self, view: &StateView<'_>, is_narrow: bool) -> BTreeSet<Network> {
        self.networks.read(view, &is_narrow, |view| view.mesh_networks(is_narrow)).value.clone()
    }

    /// The services that stand for addresses outside the mesh.
    pub(crate) fn outside(&self, view: &StateView<'_>) -> Arc<Derived<Vec<(ServiceName, Destination)>>> {
        self.outside.read(view, &(), destinations::all)
    }

    /// The settings of this server's configuration that affect the configuration of proxies.
    #[must_use]
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Creates an empty cache for plans that no proxy gets.
    pub fn sampling(scope: &Scope, sample: DestinationSample) -> Self {
        Self { sample: Some(sample), ..Self::new(scope.clone()) }
    }

    /// Creates an empty cache with which transparent sidecars are planned with these destinations only. No proxy must get
    /// such a plan.
    #[must_use]
    pub fn with_destinations(&self, names: BTreeSet<ServiceName>) -> Self {
        let mut sample = DestinationSample::default();
        sample.common = names;
        Self::sampling(&self.scope, sample)
    }

    /// The destinations with which the transparent sidecars of a service are planned; `None`: all.
    pub(crate) fn sampled_destinations(&self, caller: &ServiceName) -> Option<BTreeSet<&ServiceName>> {
        self.sample.as_ref().map(|sample| sample.of(caller))
    }

    /// The default intention policy: the one in the state, or that of this server's configuration while the state has
    /// none. Every decision must use this function, because the configurations of two servers may differ.
    #[must_use]
    pub fn default_policy(&self, view: &StateView<'_>) -> DefaultPolicy {
        view.default_policy().unwrap_or(self.scope.default_policy)
    }

    /// The private key of an inline certificate in PEM.
    ///
    /// # Errors
    /// The key is sealed, and this server cannot open it.
    pub fn private_key(&self, certificate: &InlineCertificate) -> Result<Secret, PrivateKeyError> {
        if certificate.sealed_key().is_none() {
            return Ok(certificate.private_key.clone());
        }
        let unsealer = self.scope.unsealer.as_ref().ok_or(UnsealError::NoSealingKey);
        unsealer
            .and_then(|unsealer| unsealer.private_key(certificate))
            .map_err(|cause| PrivateKeyError { certificate: certificate.name.clone(), cause })
    }

    /// The discovery chain of a service for callers in this datacenter.
    pub fn chain(&self, view: &StateView<'_>, service: &ServiceName) -> Arc<Derived<Chain>> {
        self.chain_in(view, service, &self.scope.datacenter)
    }

    /// The discovery chain of a service whose targets are in `datacenter`, unless config entries name another one.
    pub fn chain_in(
        &self,
        view: &StateView<'_>,
        service: &ServiceName,
        datacenter: &Datacenter,
    ) -> Arc<Derived<Chain>> {
        self.chains.read(view, &(service.clone(), datacenter.clone()), |view| chain::chain(view, service, datacenter))
    }

    /// The routing of a port at the assigned virtual IPs of a service, for callers with this protocol.
    pub fn port_chain(
        &self,
        view: &StateView<'_>,
        service: &ServiceName,
        port: u16,
        protocol: Protocol,
    ) -> Arc<Derived<Chain>> {
        let key = (service.clone(), port, protocol);
        self.port_chains.read(view, &key, |view| chain::of_port(view, &key, &self.scope.datacenter))
    }

    /// The routes that a peer has sent for one of its services.
    pub(crate) fn imported_routes(
        &self,
        view: &StateView<'_>,
        peer: &str,
        service: &ServiceName,
    ) -> Arc<Derived<Option<Result<ImportedRoutes, String>>>> {
        let read = |view: &StateView<'_>| ImportedRoutes::read(view, peer, service);
        self.imported_routes.read(view, &(peer.to_owned(), service.clone()), read)
    }

    /// The healthy endpoints of a discovery chain target, or else its last resort.
    pub fn endpoints(&self, view: &StateView<'_>, target: &Target) -> Arc<Derived<Endpoints>> {
        self.endpoints_through(view, target, GatewayMode::None)
    }

    /// The endpoints to which proxies connect to call a target in this mesh gateway mode.
    pub fn endpoints_through(
        &self,
        view: &StateView<'_>,
        target: &Target,
        mode: GatewayMode,
    ) -> Arc<Derived<Endpoints>> {
        self.endpoints.read(view, &(target.clone(), mode), |view| endpoints::endpoints(self, view, target, mode))
    }

    /// The usable mesh gateways of another datacenter or a peer; with `None`, those of this datacenter.
    pub fn gateways(&self, view: &StateView<'_>, origin: Option<&Origin>) -> Arc<Derived<Endpoints>> {
        self.gateways.read(view, &origin.cloned(), |view| mesh_gateways::endpoints(view, origin))
    }

    /// What the paths to a target behind mesh gateways consist of.
    pub fn reach(&self, view: &StateView<'_>, target: &Target, mode: GatewayMode) -> Arc<Derived<Option<Reach>>> {
        self.reaches.read(view, &(target.clone(), mode), |view| gateway_paths::reach(self, view, target, mode))
    }

    /// The compiled intentions of a service with this protocol. `None` before the CA exists.
    pub fn authorization(
        &self,
        view: &StateView<'_>,
        service: &ServiceName,
        protocol: Protocol,
    ) -> Arc<Derived<Option<Authorization>>> {
        self.authorizations.read(view, &(service.clone(), protocol), |view| {
            let guard_paths = self.settings(view).value.http.guard_paths;
            let terms = Terms { default: self.default_policy(view), protocol, guard_paths };
            Some(authz::authz(view, service, terms, view.trust_domain()?))
        })
    }

    /// The settings of all proxies for TLS, HTTP and access logs.
    pub fn settings(&self, view: &StateView<'_>) -> Arc<Derived<Settings>> {
        self.settings.read(view, &(), settings::settings)
    }

    /// The notices about `proxy-defaults`, which the plan of each sidecar repeats.
    pub(crate) fn ignored_defaults(&self, view: &StateView<'_>) -> Vec<Notice> {
        self.ignored_defaults.read(view, &(), no_effect::stored_proxy_defaults).value.clone()
    }

    /// The checks that the sidecars of a node expose.
    pub(crate) fn exposed_checks(&self, view: &StateView<'_>, node: &NodeName) -> Arc<Derived<Vec<ExposedCheck>>> {
        self.exposed_checks.read(view, node, |view| exposed_checks::of_node(view, node))
    }

    /// The routes of an API gateway as its last plan has left them.
    pub(crate) fn http_routes(&self, view: &StateView<'_>, gateway: &ServiceName, form: ListenerForm) -> CachedRoutes {
        CachedRoutes(self.http_routes.get(view.state(), &(gateway.clone(), form), |_| Mutex::default()))
    }

    /// The settings as listeners of this form have them.
    #[must_use]
    pub fn listener_settings(&self, view: &StateView<'_>, form: ListenerForm) -> Settings {
        self.settings(view).value.in_form(form)
    }

    /// The trust domain and root certificates of the mesh. `None` before the CA exists.
    pub fn trust(&self, view: &StateView<'_>) -> Arc<Derived<Option<Trust>>> {
        self.trust.read(view, &(), trust::trust)
    }
}
