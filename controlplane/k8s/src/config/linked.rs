//! The config entries of linked clusters, which all share one set. No IO.
//!
//! One cluster writes an entry that several need, and the others add themselves to its metadata as heirs. When the writer
//! no longer needs the entry, it hands it to an heir instead of deleting it. A resource replaces an entry that another
//! cluster has only derived from its Services or namespaces.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};
use weft_model::config_entry::{Backend, ConfigEntry, Kind, PROXY_DEFAULTS_NAME, VirtualPort};
use weft_model::names::namespace::{DEFAULT, split};

use super::entries::{Entries, Stored, StoredEntry, mentions};
use super::fields::{EntryHeader, gateway_mode};
use super::kinds::CUSTOM_KINDS;
use super::protocols::decode_list;
use crate::federation::Federation;
use crate::kubernetes::Key;
use crate::lenient;
use crate::names::{CLUSTER_META, DERIVED_META, DIGEST_META, OFFERED_META, OPENED_META, SHARED_META, SOURCE_META};
use crate::settings::Settings;

/// Precedes the protocols of an heir that has the entry's resource too.
pub(super) const HAS_RESOURCE: &str = "resource";

/// A stored entry that another linked cluster has written.
#[derive(Clone)]
pub(crate) struct LinkedEntry {
    /// `CLUSTER_DATACENTER`.
    owner: String,
    pub(crate) source: String,
    /// The digest of the resource, before Services added to its entry.
    pub(super) digest: String,
    /// Whether the cluster has left the federation.
    pub(super) is_abandoned: bool,
    is_offered: bool,
    /// The namespace for which the entry allows all calls by default; empty for none.
    pub(crate) opened: String,
    pub(super) document: Value,
}

/// A Service of another linked cluster.
pub(crate) struct RemoteService {
    pub(super) cluster: String,
    /// Each port has the pods with sidecars to which it leads.
    pub(super) ports: Vec<VirtualPort>,
}

/// The Services of the other linked clusters, by their datacenter and name.
pub(crate) type RemoteServices = BTreeMap<(String, Key), RemoteService>;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct BackendFields {
    ports: Vec<VirtualPort>,
    backends: Vec<Backend>,
}

/// Whether a source is one of weft's resources. The entries of all other sources are derived.
pub(crate) fn is_resource(source: &str) -> bool {
    source.split_once(' ').is_some_and(|(kind, _)| CUSTOM_KINDS.iter().any(|custom| custom.resource.kind == kind))
}

/// The names of the cluster and of its datacenter. The first has no underscore.
pub(super) fn parts(owner: &str) -> (&str, &str) {
    owner.split_once('_').unwrap_or_default()
}

impl LinkedEntry {
    pub(crate) fn datacenter(&self) -> &str {
        parts(&self.owner).1
    }

    pub(crate) fn is_derived(&self) -> bool {
        !is_resource(&self.source)
    }

    pub(super) fn yields_to_resource(&self) -> bool {
        self.is_derived() || self.is_abandoned
    }
}

/// Reads an entry as the controller of the linked cluster `own` sees it.
pub(super) fn read(document: Value, own: &str, federation: &Federation) -> StoredEntry {
    let mut stored = StoredEntry::read(&document, own);
    let EntryHeader { mut meta, .. } = lenient::decode(&document);
    let Some(heirs) = meta.remove(SHARED_META) else { return stored };

    let is_lost = |owner: &str| parts(owner).1 != parts(own).1 && federation.has_lost(parts(owner).1);
    for heir in heirs.split_whitespace().filter(|heir| !is_lost(heir)) {
        stored.heirs.insert(heir.to_owned(), meta.remove(&declared_key(heir)).unwrap_or_default());
    }
    if stored.source.is_some() {
        stored.ports = lenient::decode::<BackendFields>(&document).ports;
        return stored;
    }

    let [owner, source, digest, opened, derived] = [CLUSTER_META, SOURCE_META, DIGEST_META, OPENED_META, DERIVED_META]
        .map(|key| meta.remove(key).unwrap_or_default());
    let is_abandoned = is_lost(&owner);
    let is_offered = meta.contains_key(OFFERED_META) && federation.has_member(parts(&owner).1);
    if is_abandoned && !is_resource(&source) {
        // The controller deletes the entry, unless a remaining cluster needs it.
        stored.source = Some(source);
        stored.document = Some(document);
        stored.heirs.remove(own);
    } else {
        // Only what a user has set takes precedence over the protocols of this cluster's Services.
        if !is_abandoned {
            for (port, _) in decode_list(&derived) {
                if port.is_empty() {
                    stored.protocol.clear();
                }
                stored.port_protocols.remove(port);
            }
        }
        stored.linked = Some(LinkedEntry { opened, owner, source, digest, is_abandoned, is_offered, document });
    }
    stored
}

fn declared_key(heir: &str) -> String {
    format!("{DERIVED_META}-{heir}")
}

pub(super) fn with_heirs(mut entry: Value, heirs: &BTreeMap<String, String>) -> Value {
    if let Some(meta) = entry["Meta"].as_object_mut() {
        meta.retain(|key, _| !key.starts_with(&declared_key("")));
    }
    for (heir, declared) in heirs.iter().filter(|(_, declared)| !declared.is_empty()) {
        entry["Meta"][declared_key(heir)] = json!(declared);
    }
    entry["Meta"][SHARED_META] = json!(Vec::from_iter(heirs.keys().map(String::as_str)).join(" "));
    entry
}

/// The first heir that has the entry's resource too.
pub(super) fn heir_with_resource(stored: &StoredEntry) -> Option<&String> {
    let (heir, _) = stored.heirs.iter().find(|(_, declared)| declared.split(' ').any(|word| word == HAS_RESOURCE))?;
    Some(heir)
}

/// This cluster's entry as one of an heir, preferably of one with its resource; `None` if it has no heir.
pub(super) fn handed_over(stored: &StoredEntry) -> Option<Value> {
    let heir = heir_with_resource(stored).or(stored.heirs.keys().next())?;
    let mut heirs = stored.heirs.clone();
    heirs.remove(heir);

    let mut entry = with_heirs(stored.document.clone()?, &heirs);
    entry["Meta"][CLUSTER_META] = json!(heir);
    Some(entry)
}

/// Another cluster's entry with the heir `own` and its protocols, or without it. Returns `None` if it is stored that way.
pub(super) fn with_interest(stored: &StoredEntry, own: &str, declared: Option<String>) -> Option<Value> {
    let linked = stored.linked.as_ref()?;
    let mut heirs = stored.heirs.clone();
    heirs.remove(own);
    heirs.extend(declared.map(|declared| (own.to_owned(), declared)));
    (heirs != stored.heirs).then(|| with_heirs(linked.document.clone(), &heirs))
}

/// The other linked clusters, each as `CLUSTER_DATACENTER`.
pub(super) fn owners(stored: &Stored) -> BTreeSet<&str> {
    let linked = stored.values().filter_map(|entry| entry.linked.as_ref());
    linked.filter(|entry| !entry.is_abandoned).map(|entry| entry.owner.as_str()).collect()
}

/// Checks that a resource in a namespace uses no name of another cluster's controller, or of another namespace there.
pub(super) fn check_owner(
    settings: &Settings,
    entries: &Entries<'_>,
    namespace: &str,
    entry: &ConfigEntry,
) -> Result<(), String> {
    for owner in &entries.linked_owners {
        let prefix = format!("{owner}_");
        if mentions(&entry.to_json()).iter().any(|name| name.to_lowercase().starts_with(&prefix)) {
            return Err(format!("names that begin with {prefix} belong to the controller of a linked cluster"));
        }
    }

    let name = entry.name();
    if !settings.enforces_owners() || namespace == settings.namespace || split(name).0 != DEFAULT {
        return Ok(());
    }
    let users = Vec::from_iter(
        entries
            .remote
            .iter()
            .filter(|(_, remote)| remote.pods().any(|backend| backend.service.eq_ignore_ascii_case(name))),
    );
    match users.first() {
        Some(((datacenter, key), _)) if users.iter().all(|((_, key), _)| key.namespace != namespace) => {
            Err(format!("the service {name} belongs to the namespace {} in {datacenter}", key.namespace))
        }
        Some(_) | None => Ok(()),
    }
}

impl RemoteService {
    /// The backends that the Service's selector has found.
    pub(super) fn pods(&self) -> impl Iterator<Item = &Backend> {
        self.ports.iter().flat_map(|port| &port.backends).filter(|backend| has_pods(backend))
    }
}

pub(super) fn has_pods(backend: &Backend) -> bool {
    !backend.standby && backend.port != 0 && !backend.tags.is_empty()
}

pub(super) fn remote_services(stored: &Stored) -> RemoteServices {
    let mut services = RemoteServices::new();
    for ((_, alias), entry) in stored {
        let Some(linked) = entry.linked.as_ref().filter(|linked| linked.is_offered) else { continue };
        let Some((namespace, name)) =
            alias.strip_prefix(&format!("{}_", linked.owner)).and_then(|rest| rest.split_once('_'))
        else {
            continue;
        };

        let BackendFields { mut ports, .. } = lenient::decode(&linked.document);
        for port in &mut ports {
            // A port with routes leads to a router, and has its pods in an entry of their own.
            let key = (Kind::ServiceResolver, super::destinations::backend_name(alias, &port.protocol, port.port));
            if port.backends.iter().all(|backend| backend.tags.is_empty())
                && let Some(pods) = stored.get(&key).and_then(|entry| entry.linked.as_ref())
            {
                port.backends = lenient::decode::<BackendFields>(&pods.document).backends;
            }
            port.backends.retain(|backend| !backend.standby && !backend.service.is_empty());
        }

        let (cluster, datacenter) = parts(&linked.owner);
        services.insert(
            (datacenter.to_owned(), Key::new(namespace, name)),
            RemoteService { cluster: cluster.to_owned(), ports },
        );
    }
    services
}

/// Sends the calls between datacenters through mesh gateways, unless the user has chosen a mode.
pub(super) fn use_gateways(entries: &mut Entries<'_>) -> Result<(), String> {
    let has_mode = entries.has_gateway_mode();
    match entries.shared(Kind::ProxyDefaults, PROXY_DEFAULTS_NAME) {
        Ok(fields) if gateway_mode(fields).is_empty() => fields["MeshGateway"] = json!({"Mode": "local"}),
        Err(why) if !has_mode => {
            return Err(format!("{why}: set its MeshGateway.Mode to local for calls to linked clusters"));
        }
        Ok(_) | Err(_) => {}
    }
    Ok(())
}
