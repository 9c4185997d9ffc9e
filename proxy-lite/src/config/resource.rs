//! An xDS resource, and the set of all received xDS resources.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use weft_proto::Decode as _;
use weft_proto::envoy::cluster::Cluster as WireCluster;
use weft_proto::envoy::core::TypedExtensionConfig;
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::envoy::extension::tls::Secret;
use weft_proto::envoy::listener::Listener as WireListener;

use super::cluster::Cluster;
use super::destinations::Destinations;
use super::listener::{FilterChain, Listener};
use super::{Discovery, Endpoints, Kind};
use crate::decode::Fault;
use crate::filter::FilterSettings;
use crate::routes::Routes;
use crate::tls::{ExternalTls, Leaf, OWN_LEAF, Roots, SecretContent, SecretFiles, TlsInputs, Trust};

/// A decoded resource.
#[derive(Debug)]
pub(crate) enum Resource {
    Cluster(Cluster),
    Endpoints(Endpoints),
    /// A listener, and the further ones for its filter chains.
    Listener(Listener, Vec<Listener>),
    Routes(Routes),
    Secret(SecretContent),
    Filter(FilterSettings),
}

/// Where the certificate of this proxy comes from.
#[derive(Clone, Debug, Default)]
pub(crate) enum LeafSource {
    /// The certificate is an SDS secret, and the control plane makes its private key.
    #[default]
    Secret,
    /// The control plane signs a certificate for this proxy's own private key. `None`: it is not issued yet.
    Requested(Option<Arc<Leaf>>),
}

/// Values by name, in an unordered map: it may hold thousands of xDS resources, which are looked up by name at every
/// configuration change.
pub(crate) type ByName<T> = HashMap<String, Arc<T>>;

/// All xDS resources received from the control plane, by name. Clones share the maps that have not changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Resources {
    pub(crate) clusters: Arc<ByName<Cluster>>,
    pub(crate) endpoints: Arc<ByName<Endpoints>>,
    pub(crate) listeners: Arc<ByName<Listener>>,
    /// Whether an empty `listeners` is a complete configuration, as for a gateway without a config entry.
    pub(crate) may_lack_listeners: bool,
    /// These become a part of `listeners` by [`Resources::join_destinations`].
    pub(crate) destinations: Destinations,
    pub(crate) routes: Arc<ByName<Routes>>,
    pub(crate) leaf_source: LeafSource,
    pub(crate) leaves: BTreeMap<String, Arc<Leaf>>,
    pub(crate) roots: BTreeMap<String, Arc<Roots>>,
    /// The secrets whose content comes into `leaves` or `roots` from files.
    pub(crate) files: BTreeMap<String, Arc<SecretFiles>>,
    /// Those among them that the former process had no content of either.
    pub(crate) formerly_unread: BTreeSet<String>,
    pub(crate) rejected_secrets: BTreeSet<String>,
    /// The addresses of the host names of endpoints.
    pub(crate) addresses: BTreeMap<String, BTreeSet<IpAddr>>,
    pub(crate) filters: BTreeMap<String, Arc<FilterSettings>>,
}

impl Resource {
    /// # Errors
    /// A part of the resource is invalid or not supported.
    pub(crate) fn read(kind: Kind, bytes: &[u8]) -> Result<Self, Fault> {
        let damaged = |error| format!("the message cannot be decoded: {error}");
        Ok(match kind {
            Kind::Cluster => Self::Cluster(Cluster::read(&WireCluster::from_slice(bytes).map_err(damaged)?)?),
            Kind::Endpoints => {
                Self::Endpoints(Endpoints::read(&ClusterLoadAssignment::from_slice(bytes).map_err(damaged)?)?)
            }
            Kind::Listener => {
                let (listener, chains) = Listener::read(&WireListener::from_slice(bytes).map_err(damaged)?)?;
                Self::Listener(listener, chains)
            }
            Kind::Routes => Self::Routes(Routes::read(bytes, None)?),
            Kind::Secret => Self::Secret(SecretContent::read(&Secret::from_slice(bytes).map_err(damaged)?)?),
            Kind::Filter => {
                Self::Filter(FilterSettings::read(&TypedExtensionConfig::from_slice(bytes).map_err(damaged)?)?)
            }
        })
    }
}

/// An xDS resource that this proxy does not accept.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct RejectedResource {
    pub type_url: String,
    /// The part that is invalid or not supported, as the proxy reports it to the control plane.
    pub reason: String,
}

/// Checks that this proxy accepts an encoded xDS resource. It subscribes to no resources of other types.
///
/// # Errors
/// Why the proxy rejects the resource.
pub fn check_resource(type_url: &str, bytes: &[u8]) -> Result<(), RejectedResource> {
    let Some(kind) = Kind::of(type_url) else { return Ok(()) };
    Resource::read(kind, bytes).map_err(|reason| RejectedResource { type_url: type_url.to_owned(), reason })?;
    Ok(())
}

impl Resources {
    /// Like [`Resource::read`]. A route configuration shares its unchanged parts with its current version.
    pub(crate) fn read(&self, kind: Kind, name: &str, bytes: &[u8]) -> Result<Resource, Fault> {
        if kind == Kind::Routes
            && let Some(former) = self.routes.get(name)
        {
            return Routes::read(bytes, Some(former)).map(Resource::Routes);
        }
        Resource::read(kind, bytes)
    }

    pub(crate) fn insert(&mut self, name: String, resource: Resource) {
        match resource {
            Resource::Cluster(cluster) => drop(Arc::make_mut(&mut self.clusters).insert(name, cluster.into())),
            Resource::Endpoints(endpoints) => drop(Arc::make_mut(&mut self.endpoints).insert(name, endpoints.into())),
            Resource::Listener(listener, chains) => {
                self.remove_listener(&name);
                if let Some((listener, chains)) = self.destinations.insert(&name, (listener, chains)) {
                    self.add_listener(name, listener, chains);
                }
            }
            Resource::Routes(routes) => drop(Arc::make_mut(&mut self.routes).insert(name, routes.into())),
            Resource::Secret(SecretContent::Files(files))
                if self.files.get(&name).is_some_and(|known| **known == files) => {}
            Resource::Secret(content) => {
                self.files.remove(&name);
                self.set_secret(name, content);
            }
            // The former value has a state, such as the tokens of rate limits.
            Resource::Filter(filter) if self.filters.get(&name).is_some_and(|known| **known == filter) => {}
            Resource::Filter(filter) => drop(self.filters.insert(name, filter.into())),
        }
    }

    pub(crate) fn set_secret(&mut self, name: String, content: SecretContent) {
        match content {
            SecretContent::Leaf(leaf) => drop(self.leaves.insert(name, leaf.into())),
            SecretContent::Roots(mut roots) => {
                if let Some(replaced) = self.roots.get(&name) {
                    roots.inherit_revoked(replaced);
                }
                self.roots.insert(name, roots.into());
            }
            SecretContent::Files(files) => {
                // The CAs of a former file are not trusted any more, also if the new file cannot be read.
                self.roots.remove(&name);
                self.files.insert(name, files.into());
            }
        }
    }

    /// Handles the rejection of a resource's new version. The former version may allow what the new one forbids, so the
    /// calls that depend on the resource are refused. Only endpoints and certificates stay in use.
    pub(crate) fn refuse(&mut self, kind: Kind, name: &str) {
        let closed = match kind {
            Kind::Listener => {
                self.remove_listener(name);
                return self.destinations.refuse(name);
            }
            Kind::Routes => Resource::Routes(Routes::default()),
            Kind::Filter => Resource::Filter(FilterSettings::rejected()),
            Kind::Cluster => match Cluster::rejected(name) {
                Ok(cluster) => Resource::Cluster(cluster),
                Err(_) => return self.remove(kind, name),
            },
            Kind::Secret => {
                self.rejected_secrets.insert(name.to_owned());
                return;
            }
            Kind::Endpoints => return,
        };
        self.insert(name.to_owned(), closed);
    }

    pub(crate) fn remove(&mut self, kind: Kind, name: &str) {
        match kind {
            Kind::Cluster => drop(Arc::make_mut(&mut self.clusters).remove(name)),
            Kind::Endpoints => drop(Arc::make_mut(&mut self.endpoints).remove(name)),
            Kind::Listener => self.remove_listener(name),
            Kind::Routes => drop(Arc::make_mut(&mut self.routes).remove(name)),
            Kind::Secret => {
                self.leaves.remove(name);
                self.roots.remove(name);
                self.files.remove(name);
                self.rejected_secrets.remove(name);
            }
            Kind::Filter => drop(self.filters.remove(name)),
        }
    }

    /// Gives the listener that asks for its destinations the filter chains of the current answers.
    pub(crate) fn join_destinations(&mut self) {
        if let Some((listener, chains)) = self.destinations.joined() {
            self.remove_with_chains(&listener.name);
            self.add_listener(listener.name.clone(), listener, chains);
        }
    }

    fn add_listener(&mut self, name: String, listener: Listener, chains: Vec<Listener>) {
        let listeners = Arc::make_mut(&mut self.listeners);
        listeners.insert(name, listener.into());
        listeners.extend(chains.into_iter().map(|chain| (chain.name.clone(), chain.into())));
    }

    fn remove_listener(&mut self, name: &str) {
        self.destinations.remove(name);
        self.remove_with_chains(name);
    }

    /// Removes a listener with those of its filter chains.
    fn remove_with_chains(&mut self, name: &str) {
        let chains = Listener::of_chain_named(name, "");
        Arc::make_mut(&mut self.listeners).retain(|known, _| known != name && !known.starts_with(&chains));
    }

    /// The newest route configuration of a listener; `None`: it has not arrived, or the listener needs none.
    pub(crate) fn routes_of(&self, listener: &Listener) -> Option<&Arc<Routes>> {
        match &listener.service {
            FilterChain::Http { routes, .. } => self.routes.get(routes),
            FilterChain::Tcp { .. } => None,
        }
    }

    /// The settings of the filters of a listener; `None`: these have not arrived.
    pub(crate) fn filters_of(&self, listener: &Listener) -> Vec<Option<&Arc<FilterSettings>>> {
        listener.filters().iter().map(|name| self.filters.get(name)).collect()
    }

    /// The certificate of this proxy that the TLS settings of a listener or cluster refer to by this name.
    pub(crate) fn leaf(&self, name: &str) -> Option<&Arc<Leaf>> {
        match &self.leaf_source {
            LeafSource::Requested(leaf) if name == OWN_LEAF => leaf.as_ref(),
            LeafSource::Requested(_) | LeafSource::Secret => self.leaves.get(name),
        }
    }

    /// The secrets whose files have not had a usable content yet.
    pub(crate) fn unread_files(&self) -> impl Iterator<Item = &String> {
        self.files.keys().filter(|name| !self.leaves.contains_key(*name) && !self.roots.contains_key(*name))
    }

    /// TLS settings with those of their secrets that can be used; `None`: a secret has not arrived.
    pub(crate) fn tls_inputs(&self, settings: &Arc<ExternalTls>) -> Option<TlsInputs> {
        let is_usable = |name| self.leaves.contains_key(name) || self.roots.contains_key(name);
        let has_arrived =
            |name| is_usable(name) || self.files.contains_key(name) || self.rejected_secrets.contains(name);
        settings.secrets().all(has_arrived).then(|| TlsInputs {
            settings: Arc::clone(settings),
            leaves: settings.certificates.iter().filter_map(|name| self.leaves.get(name).cloned()).collect(),
            roots: match &settings.trust {
                Trust::Anybody => None,
                Trust::Inline(roots) => Some(Arc::clone(roots)),
                Trust::Secret(name) => self.roots.get(name).cloned(),
            },
        })
    }

    /// The certificates that this proxy may present to TLS peers.
    pub(crate) fn own_leaves(&self) -> impl Iterator<Item = &Arc<Leaf>> {
        let requested = if let LeafSource::Requested(leaf) = &self.leaf_source { leaf.as_ref() } else { None };
        self.leaves.values().chain(requested)
    }

    /// The names of the resources of this kind that other resources refer to, so that the proxy has to subscribe to
    /// them.
    pub(crate) fn wanted(&self, kind: Kind) -> Vec<String> {
        let mut names: Vec<String> = match kind {
            Kind::Cluster | Kind::Listener => Vec::new(),
            Kind::Endpoints => {
                let named = self.clusters.values().filter(|cluster| matches!(cluster.discovery, Discovery::Eds));
                named.map(|cluster| cluster.name.clone()).collect()
            }
            Kind::Routes => {
                let routes = self.listeners.values().filter_map(|listener| match &listener.service {
                    FilterChain::Http { routes, .. } => Some(routes.clone()),
                    FilterChain::Tcp { .. } => None,
                });
                routes.collect()
            }
            Kind::Filter => self.listeners.values().flat_map(|listener| listener.filters().to_vec()).collect(),
            Kind::Secret => self.wanted_secrets(),
        };

        names.sort();
        names.dedup();
        names
    }

    /// The certificates and trusted roots that listeners and clusters refer to, with duplicates.
    fn wanted_secrets(&self) -> Vec<String> {
        let of_listeners = self.listeners.values().map(|listener| (&listener.transport, &listener.external_tls));
        let of_clusters = self.clusters.values().map(|cluster| (&cluster.transport, &cluster.external_tls));

        let mut names = Vec::new();
        for (mesh_tls, external_tls) in of_listeners.chain(of_clusters) {
            if let Some(tls) = mesh_tls {
                // A proxy with its own private key gets its certificate by a signing request, not as a secret.
                let is_requested = tls.leaf == OWN_LEAF && matches!(self.leaf_source, LeafSource::Requested(_));
                if !is_requested {
                    names.push(tls.leaf.clone());
                }
                names.push(tls.roots.clone());
            }
            if let Some(tls) = external_tls {
                names.extend(tls.secrets().cloned());
            }
        }
        names
    }
}
