//! The services and proxies that a change of policy can affect, so that a dry run compares only these. The result may have
//! too many, never too few.

use std::collections::BTreeSet;

use weft_mesh::call::Router;
use weft_mesh::destination_sample::{COMPLETE_MAX, DestinationSample, named_callers};
use weft_mesh::replicas::{self, COMPARED_MAX, Replica};
use weft_mesh::{Mesh, Scope, effective};
use weft_model::ServiceName;
use weft_model::catalog::{DestinationType, Proxy, ProxyMode, ServiceKind};
use weft_model::config_entry::{
    Kind, PROXY_DEFAULTS_NAME, ProxyDefaults, ServiceDefaults, ServiceIntentions, ServiceResolver, TerminatingGateway,
};
use weft_model::names::{WILDCARD, namespace};
use weft_state::history::Subject;
use weft_state::{State, StateView, leading_to};

/// The reach of the differences between the policies of two states.
pub struct Affected<'a> {
    views: [StateView<'a>; 2],
    /// Whether a setting of the whole mesh differs.
    pub(crate) is_general: bool,
    /// The services with other config entries, and the names whose routes lead to these.
    pub(crate) services: BTreeSet<ServiceName>,
    /// Those of them with other config entries.
    written: BTreeSet<ServiceName>,
    /// Whether upstreams to `services` may differ. Intentions alone change no upstream that a registration names.
    has_upstreams: bool,
}

/// The proxies that a change can affect.
pub struct Candidates<'a> {
    /// The change has the same effect on all proxies of a group. A group may have sidecars of several services. The proxies
    /// of the changed services come first, then their callers, then gateways.
    pub groups: Vec<Vec<Replica<'a>>>,
    sample: DestinationSample,
}

impl Candidates<'_> {
    /// An empty cache with which the candidates are planned in one state.
    #[must_use]
    pub fn mesh(&self, scope: &Scope) -> Mesh {
        Mesh::sampling(scope, self.sample.clone())
    }
}

impl<'a> Affected<'a> {
    /// Finds the services that the differences between two states can affect, directly or through routes.
    ///
    /// `is_general` in the result means that any service may be affected, for example by a mesh-wide setting.
    #[must_use]
    pub fn by(before: &'a State, after: &'a State) -> Self {
        let views = [before, after].map(StateView::untracked);
        let mut affected = Self {
            views,
            is_general: false,
            services: BTreeSet::new(),
            written: BTreeSet::new(),
            has_upstreams: false,
        };

        for difference in after.differences(before) {
            match difference.subject {
                Subject::Entry(kind, name) => affected.add(kind, &name),
                Subject::DefaultPolicy | Subject::CaConfig | Subject::CaRoot => affected.is_general = true,
            }
        }
        affected.written.clone_from(&affected.services);

        for view in affected.views.iter().filter(|view| affected.has_upstreams && view.has_exports()) {
            // The routes of exported services decide whether the intentions of their targets admit a peer.
            let entries = view.documents::<ServiceIntentions>().filter(|entry| !entry.name.is_wildcard());
            let with_peers = entries.filter(|entry| entry.sources.iter().any(|source| !source.peer.is_empty()));
            affected.services.extend(with_peers.map(|entry| entry.name.clone()));
        }

        // Add the names whose routes lead to any of these services.
        let named = affected.services.iter().map(ToString::to_string).collect();
        affected.services = leading_to(named, &[before, after]).into_iter().map(Into::into).collect();
        affected.is_general |= affected.services.iter().any(ServiceName::is_wildcard);
        affected
    }

    /// Adds the services that a changed config entry concerns, in its old and in its new version.
    ///
    /// A mesh-wide entry sets `is_general` instead. An entry that can change the upstreams of callers also sets
    /// `has_upstreams`.
    fn add(&mut self, kind: Kind, name: &str) {
        for view in &self.views {
            match kind {
                Kind::ProxyDefaults | Kind::ClusterDefaults | Kind::Mesh | Kind::ExportedServices => {
                    self.is_general = true
                }
                Kind::ServiceIntentions | Kind::Grant => self.services.extend(kind.destination(name)),
                Kind::NetworkIntentions => {
                    self.services.insert(name.into());
                }
                Kind::JwtProvider => {
                    let users = view
                        .documents::<ServiceIntentions>()
                        .filter(|entry| entry.jwt_providers().any(|provider| provider == name));
                    self.services.extend(users.map(|entry| entry.name.clone()));
                }
                Kind::ServiceDefaults
                | Kind::ServiceRouter
                | Kind::ServiceSplitter
                | Kind::ServiceResolver
                | Kind::Canary => {
                    self.services.insert(name.into());
                    self.has_upstreams = true;

                    // The subset `v1` of `api` changes the cluster names of a service `v1.api`.
                    let subsets =
                        view.document::<ServiceResolver>(name).into_iter().flat_map(|resolver| resolver.subsets.keys());
                    let (namespace, local) = namespace::split(name);
                    self.services
                        .extend(subsets.map(|subset| ServiceName::new(namespace, &format!("{subset}.{local}"))));
                }
                Kind::TerminatingGateway => {
                    if let Some(gateway) = view.document::<TerminatingGateway>(name) {
                        self.services.extend(view.linked_services(gateway).into_keys());
                    }
                    self.has_upstreams = true;
                }
                // No sidecar reads these kinds, and all gateways are candidates.
                Kind::IngressGateway
                | Kind::ApiGateway
                | Kind::HttpRoute
                | Kind::TcpRoute
                | Kind::InlineCertificate
                | Kind::FileSystemCertificate
                | Kind::Invariant => {}
            }
        }
    }

    /// The services whose sidecars may get other resources; `None`: all.
    #[must_use]
    pub fn sidecar_services(&self) -> Option<BTreeSet<ServiceName>> {
        if self.is_general {
            return None;
        }

        let mut services = self.services.clone();
        for view in &self.views {
            services.append(&mut view.possible_callers(&self.services)?);
        }
        Some(services)
    }

    /// The registered proxies whose xDS resources may change, in groups of equivalent proxies.
    #[must_use]
    pub fn proxies(&self) -> Candidates<'a> {
        let view = &self.views[0];
        let proxy_defaults = view.document::<ProxyDefaults>(PROXY_DEFAULTS_NAME);
        let all_have_filters =
            self.has_upstreams && proxy_defaults.is_some_and(|defaults| !defaults.envoy_extensions.is_empty());
        let all_are_transparent = proxy_defaults.is_some_and(|defaults| defaults.mode == ProxyMode::Transparent);
        let defaults_of = |proxy: &Replica<'_>| view.document::<ServiceDefaults>(proxy.service.as_str());

        // A proxy is directly affected if its service has changed, if its filters or upstreams may lead to one that has,
        // or if it is a gateway.
        let is_direct = |proxy: &Replica<'_>| {
            self.is_general
                || all_have_filters
                || self.services.contains(proxy.service)
                || defaults_of(proxy).is_some_and(|defaults| self.has_filters(defaults))
                || proxy.sidecar().is_none_or(|sidecar| self.has_upstreams && self.is_caller(sidecar))
        };
        // A transparent sidecar can call any service.
        let may_be_transparent = |proxy: &Replica<'_>| {
            all_are_transparent
                || proxy.sidecar().is_some_and(Proxy::is_transparent)
                || defaults_of(proxy).is_some_and(|defaults| defaults.mode == ProxyMode::Transparent)
        };

        let proxies = view.proxies_of(self.sidecar_services().as_ref()).into_iter().filter_map(Replica::of);
        let proxies = proxies.filter(|proxy| may_be_transparent(proxy) || is_direct(proxy));
        let groups = replicas::groups(&self.views.each_ref(), proxies);
        let (mut groups, only_transparent): (Vec<_>, Vec<_>) =
            groups.into_iter().partition(|group| is_direct(&group[0]));
        // Of the other groups, keep those that really are transparent, and merge those with equal settings.
        groups.extend(self.joined(only_transparent));
        self.candidates(groups)
    }

    /// Like [`Affected::proxies`]. If only the intentions of single services differ, the result has only the sidecars and
    /// terminating gateways of these services.
    #[must_use]
    pub fn enforcing_proxies(&self) -> Candidates<'a> {
        let [before, after] = &self.views;
        let differences = after.state().differences(before.state());
        if self.is_general
            || !differences.iter().all(|difference| {
                matches!(difference.subject, Subject::Entry(Kind::ServiceIntentions | Kind::Grant, _))
            })
        {
            return self.proxies();
        }

        let mut proxies: Vec<_> = self.services.iter().flat_map(|name| before.mesh_registrations(name)).collect();
        if self.services.iter().any(|name| before.is_linked(name)) {
            let gateways = before.proxies_of(Some(&BTreeSet::new())).into_iter();
            proxies.extend(gateways.filter(|(_, gateway)| gateway.kind == ServiceKind::TerminatingGateway));
        }
        self.candidates(replicas::groups(&self.views.each_ref(), proxies.into_iter().filter_map(Replica::of)))
    }

    /// Sorts groups of equivalent proxies by relevance, and chooses a sample of destinations for the transparent ones.
    /// Their configuration is then computed (planned) for that sample instead of the whole mesh.
    fn candidates(&self, mut groups: Vec<Vec<Replica<'a>>>) -> Candidates<'a> {
        // `false` sorts first: the proxies of the changed services, then their callers, then gateways.
        groups.sort_by_cached_key(|group| {
            let sidecar = group[0].sidecar();
            let is_written = self.written.contains(group[0].service);
            let is_caller = sidecar.is_some_and(|sidecar| self.is_caller(sidecar));
            (!is_written, !is_caller, sidecar.is_some())
        });

        let mut sample = DestinationSample::default();
        let mut callers: Vec<_> = groups.iter().map(|group| group[0]).collect();
        callers.retain(|proxy| self.views.iter().any(|view| effective::is_transparent(view, proxy.registration)));
        if !callers.is_empty() {
            for view in &self.views {
                sample.add(view, &view.mesh_destinations_among(self.services.iter().collect()), &callers);
            }
        }

        // A few affected services are planned for every caller. With many, one caller gets all destinations instead.
        if self.services.len() <= COMPLETE_MAX {
            sample.common.extend(self.services.iter().cloned());
        } else if let Some(first) = callers.first() {
            sample.add_all(&self.views[1], first.service);
        }

        // The `service-defaults` of a transparent sidecar apply to all its destinations.
        let has_other_defaults = |proxy: &Replica<'_>| {
            let [was, is] = self.views.each_ref().map(|view| caller_settings(view, proxy.service));
            was != is
        };
        callers.retain(|proxy| self.is_general || has_other_defaults(proxy));
        if !callers.is_empty() {
            // The destinations that differ between the states are in the sample already.
            sample.add(&self.views[1], &self.views[1].mesh_destinations(), &callers);
        }
        Candidates { groups, sample }
    }

    /// Whether the registration of a sidecar may lead it to one of the services. Extensions and prepared queries can lead
    /// to any.
    fn is_caller(&self, sidecar: &Proxy) -> bool {
        let mut upstreams = sidecar.upstreams.iter();
        !sidecar.envoy_extensions.is_empty()
            || upstreams.any(|upstream| {
                upstream.destination_type != DestinationType::Service
                    || self.services.contains(&upstream.destination_name)
            })
    }

    /// Whether the filters of a service may ask one of the services.
    fn has_filters(&self, defaults: &ServiceDefaults) -> bool {
        let asks = defaults
            .ext_authz
            .as_ref()
            .is_some_and(|authorizer| self.services.contains(&ServiceName::from(&authorizer.service)));
        self.has_upstreams && (asks || !defaults.envoy_extensions.is_empty())
    }

    /// Joins the groups of those transparent sidecars that call the services with equal settings, and that no rule names.
    fn joined(&self, groups: Vec<Vec<Replica<'a>>>) -> Vec<Vec<Replica<'a>>> {
        let view = &self.views[0];
        let named = self.callers_with_own_rules();
        let mut single = Vec::new();
        let mut joined = Vec::<JoinedGroup<'a, _>>::new();

        for group in groups.into_iter().filter(|group| effective::is_transparent(view, group[0].registration)) {
            let first = group[0];
            let Some(sidecar) =
                first.sidecar().filter(|sidecar| sidecar.upstreams.is_empty() && !named.contains(first.service))
            else {
                single.push(group);
                continue;
            };

            let settings = (first.locality(view), first.service.namespace(), caller_settings(view, first.service));
            let mut known = joined.iter_mut().take(COMPARED_MAX);
            match known.find(|other| other.settings == settings && replicas::calls_alike(sidecar, other.sidecar)) {
                Some(equal) => equal.members.extend(group),
                None => joined.push(JoinedGroup { settings, sidecar, members: group }),
            }
        }
        single.into_iter().chain(joined.into_iter().map(|group| group.members)).collect()
    }

    /// The callers that the intentions or routes of the affected services name, in either state.
    fn callers_with_own_rules(&self) -> BTreeSet<ServiceName> {
        let any = ServiceName::from(WILDCARD);
        let names: BTreeSet<_> = self.services.iter().chain([&any]).flat_map(ServiceName::with_wildcards).collect();

        let mut named = BTreeSet::<ServiceName>::new();
        for view in &self.views {
            let router = Router::new(view);
            named.extend(names.iter().flat_map(|name| named_callers(view, &router, name)));
        }
        named
    }
}

/// Transparent sidecars of several services that make their calls alike.
struct JoinedGroup<'a, Settings> {
    settings: Settings,
    /// The registration of the first member.
    sidecar: &'a Proxy,
    members: Vec<Replica<'a>>,
}

/// The settings in the `service-defaults` of a service that apply to its own calls.
fn caller_settings(view: &StateView<'_>, service: &ServiceName) -> impl PartialEq + use<> {
    let defaults = view.service_defaults(service.as_str()).unwrap_or_default();
    (
        defaults.mode,
        defaults.upstream_config,
        defaults.mesh_gateway,
        defaults.transparent_proxy,
        defaults.envoy_extensions,
        defaults.max_request_headers_kb,
    )
}
