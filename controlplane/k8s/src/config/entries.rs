//! The config entries that the cluster wants, next to those that the servers have. No IO.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Value, json};
use weft_model::config_entry::canary::Status;
use weft_model::config_entry::{Canary, ConfigEntry, Document, Kind, MESH_NAME, PROXY_DEFAULTS_NAME, VirtualPort};
use weft_model::names::namespace::ALL;

use super::fields::{
    CanaryFields, EntryHeader, IntentionSource, MeshFields, ProtocolFields, gateway_mode, intention_sources,
    requires_jwt,
};
use super::linked::{self, LinkedEntry, RemoteServices};
use crate::lenient::{self, WithJson};
use crate::names::{CLUSTER_META, SOURCE_META};

/// The kind and the name of a config entry.
pub(crate) type EntryKey = (Kind, String);

/// A config entry of the servers.
#[derive(Clone)]
pub(crate) struct StoredEntry {
    pub(crate) modify_index: u64,
    /// The source of an entry that this cluster has written; `None` for the entries of others.
    pub(crate) source: Option<String>,
    /// The protocol that a `service-defaults` or the `proxy-defaults` set; empty if they set none.
    pub(super) protocol: String,
    pub(super) port_protocols: BTreeMap<String, String>,
    allows_permissive: bool,
    has_destination: bool,
    requires_jwt: bool,
    /// The sources of the intentions for `*` or for `*/*`.
    wildcard_sources: Vec<WithJson<IntentionSource>>,
    pub(crate) mentions: BTreeSet<String>,
    /// The whole entry, if it may come from a resource.
    pub(super) document: Option<Value>,
    has_gateway_mode: bool,
    /// In a linked cluster, the ports of its own Service's resolver.
    pub(super) ports: Vec<VirtualPort>,
    pub(super) linked: Option<LinkedEntry>,
    /// The linked clusters that need the entry, besides the one that has written it. Each says whether it has the
    /// resource too, and which protocols its Services declare.
    pub(super) heirs: BTreeMap<String, String>,
}

impl StoredEntry {
    /// `owner` is the name of this cluster in the metadata of entries.
    pub(crate) fn read(document: &Value, owner: &str) -> Self {
        let EntryHeader { name, modify_index, mut meta, .. } = lenient::decode(document);
        let protocols: ProtocolFields = lenient::decode(document);
        let is_ours = meta.get(CLUSTER_META).is_some_and(|cluster| cluster == owner);
        let has_generated_name = name.starts_with(&format!("{owner}_"));

        Self {
            modify_index,
            source: is_ours.then(|| meta.remove(SOURCE_META).unwrap_or_default()),
            protocol: protocols.general().to_owned(),
            port_protocols: protocols.port_protocols,
            allows_permissive: allows_permissive(document),
            has_destination: has_destination(document),
            requires_jwt: requires_jwt(document),
            wildcard_sources: if name == "*" || name == ALL { intention_sources(document) } else { Vec::new() },
            mentions: mentions(document),
            document: (is_ours && !has_generated_name).then(|| document.clone()),
            has_gateway_mode: !gateway_mode(document).is_empty(),
            ports: Vec::new(),
            linked: None,
            heirs: BTreeMap::new(),
        }
    }
}

pub(crate) type Stored = BTreeMap<EntryKey, StoredEntry>;

/// A config entry that should exist.
#[derive(Clone, Debug)]
pub(crate) struct WantedEntry {
    /// The object that the entry comes from, such as `ServiceDefaults shop/api`. The entries of a source are written
    /// together.
    pub(crate) source: String,
    /// The fields without `Kind` and `Name`, with the keys of the REST API.
    pub(crate) fields: Value,
}

/// The entries that the cluster wants.
pub(crate) struct Entries<'a> {
    pub(super) stored: &'a Stored,
    pub(crate) wanted: BTreeMap<EntryKey, WantedEntry>,
    /// The entries that stay as they are, because their sources have a fault.
    pub(crate) frozen: BTreeSet<EntryKey>,
    /// The entries of linked clusters that this one would otherwise write itself.
    pub(super) needed: BTreeSet<EntryKey>,
    /// Those of them for which this cluster has an equal resource.
    pub(super) with_equal_resource: BTreeSet<EntryKey>,
    /// The sources whose entries are deleted, even if a linked cluster has written them or needs them.
    pub(crate) withdrawn: BTreeSet<String>,
    pub(super) remote: RemoteServices,
    pub(super) linked_owners: BTreeSet<&'a str>,
    /// The protocols that this cluster's Services declare, for each service whose entry a linked cluster writes.
    pub(super) declared: BTreeMap<String, String>,
    /// The sources that the servers have refused a moment ago, each with the reason.
    refused: &'a BTreeMap<String, String>,
}

impl<'a> Entries<'a> {
    pub(crate) fn new(stored: &'a Stored, refused: &'a BTreeMap<String, String>) -> Self {
        Self {
            stored,
            refused,
            wanted: BTreeMap::new(),
            frozen: BTreeSet::new(),
            needed: BTreeSet::new(),
            with_equal_resource: BTreeSet::new(),
            withdrawn: BTreeSet::new(),
            remote: linked::remote_services(stored),
            linked_owners: linked::owners(stored),
            declared: BTreeMap::new(),
        }
    }

    pub(crate) fn none() -> Self {
        static STORED: Stored = Stored::new();
        static REFUSED: BTreeMap<String, String> = BTreeMap::new();
        Self::new(&STORED, &REFUSED)
    }

    /// Checks that no other source has an entry, and that the controller may write it.
    pub(crate) fn check_free(&self, key: &EntryKey) -> Result<(), String> {
        let kind = key.0.as_str();
        let name = &key.1;
        if let Some(other) = self.wanted.get(key) {
            return Err(format!("the {kind} {name} comes from {}", other.source));
        }
        if let Some(linked) = self.linked(key) {
            return Err(format!(
                "the {kind} {name} comes from {} in the linked datacenter {}",
                linked.source,
                linked.datacenter()
            ));
        }
        match self.fixed(key).map(|stored| &stored.source) {
            None => Ok(()),
            Some(Some(other)) => Err(format!("the {kind} {name} comes from {other}, which has a fault")),
            Some(None) => Err(format!("the {kind} {name} was not written by this cluster")),
        }
    }

    /// The entry, if another linked cluster has written it, and this one does not replace it.
    pub(crate) fn linked(&self, key: &EntryKey) -> Option<&'a LinkedEntry> {
        if self.wanted.contains_key(key) {
            return None;
        }
        self.stored.get(key)?.linked.as_ref()
    }

    pub(crate) fn all_linked(&self) -> impl Iterator<Item = &'a LinkedEntry> + use<'a> {
        self.stored.values().filter_map(|stored| stored.linked.as_ref())
    }

    /// Keeps a linked cluster from deleting an entry, if it has written it.
    pub(crate) fn need(&mut self, key: &EntryKey) {
        if self.linked(key).is_some() {
            self.needed.insert(key.clone());
        }
    }

    pub(super) fn has_gateway_mode(&self) -> bool {
        self.stored
            .get(&(Kind::ProxyDefaults, PROXY_DEFAULTS_NAME.to_owned()))
            .is_some_and(|stored| stored.has_gateway_mode)
    }

    /// Whether somebody else has written this entry.
    pub(crate) fn is_foreign(&self, key: &EntryKey) -> bool {
        self.stored.get(key).is_some_and(|stored| stored.source.is_none()) && !self.wanted.contains_key(key)
    }

    /// Whether the servers have an entry, or with `None` any entry, from this source.
    pub(crate) fn is_written_by(&self, key: Option<&EntryKey>, source: &str) -> bool {
        let has_source = |stored: &StoredEntry| stored.source.as_deref() == Some(source);
        match key {
            Some(key) => self.stored.get(key).is_some_and(has_source),
            None => self.stored.values().any(has_source),
        }
    }

    /// Why the servers have just refused a source of which they have no entry yet.
    pub(crate) fn first_refusal(&self, source: &str) -> Option<&'a String> {
        let why = self.refused.get(source)?;
        (!self.is_written_by(None, source)).then_some(why)
    }

    /// The stored entry, if the controller must leave it as it is.
    fn fixed(&self, key: &EntryKey) -> Option<&StoredEntry> {
        self.stored.get(key).filter(|stored| stored.source.is_none() || self.frozen.contains(key))
    }

    /// The status of a canary. It is pending until the servers have these settings, so that a former result does not count.
    pub(super) fn canary_status(&self, wanted: &Canary) -> Status {
        if let Some(stored) = self.stored.get(&(Kind::Canary, wanted.name.clone()))
            && let Some(document) = &stored.document
            && let Ok(entry) = ConfigEntry::decode(document.clone())
            && entry.document().is_some_and(|canary| wanted.has_settings_of(canary))
        {
            let CanaryFields { status } = lenient::decode(document);
            return weft_codec::json::from_value(&status).unwrap_or_default();
        }
        Status::default()
    }

    /// Keeps those stored entries of a resource for which `stays` holds.
    pub(super) fn freeze(&mut self, source: &str, stays: impl Fn(&ConfigEntry) -> bool) {
        // This cluster also stays an heir of the entries of the same resource in a linked cluster.
        let is_twin = |stored: &StoredEntry| stored.linked.as_ref().is_some_and(|linked| linked.source == source);
        self.frozen.extend(self.stored.iter().filter(|(_, stored)| is_twin(stored)).map(|(key, _)| key.clone()));

        for (key, stored) in self.stored.iter().filter(|(_, stored)| stored.source.as_deref() == Some(source)) {
            let entry = stored.document.clone().and_then(|document| ConfigEntry::decode(document).ok());
            if entry.as_ref().is_none_or(&stays) {
                self.frozen.insert(key.clone());
            }
        }
    }

    /// The services to which this cluster's splitter and resolver of a service lead, before or after they are written.
    pub(super) fn targets(&self, service: &str) -> BTreeSet<String> {
        let mut targets = BTreeSet::new();
        for kind in [Kind::ServiceSplitter, Kind::ServiceResolver] {
            let key = (kind, service.to_owned());
            if let Some(wanted) = self.wanted.get(&key) {
                targets.extend(mentions(&wanted.fields));
            }
            if let Some(stored) = self.stored.get(&key)
                && stored.source.is_some()
            {
                targets.extend(stored.mentions.iter().cloned());
            }
        }
        targets
    }

    /// Adds an entry, unless another source or somebody else has it.
    pub(crate) fn add(&mut self, kind: Kind, name: &str, source: &str, fields: Value) -> Result<(), String> {
        let key = (kind, name.to_owned());
        self.check_free(&key)?;
        self.wanted.insert(key, WantedEntry { source: source.to_owned(), fields });
        Ok(())
    }

    /// Like [`Self::add`], for a typed entry. Its own field `name` does not count.
    pub(crate) fn add_document<T: Document + Serialize>(
        &mut self,
        name: &str,
        source: &str,
        document: &T,
    ) -> Result<(), String> {
        self.add(T::KIND, name, source, fields_of(document))
    }

    /// Like [`Self::add_virtual`], for a typed entry.
    pub(crate) fn add_virtual_document<T: Document + Serialize>(
        &mut self,
        name: &str,
        protocol: &str,
        source: &str,
        document: &T,
    ) -> Result<(), String> {
        self.add_virtual((T::KIND, fields_of(document)), name, protocol, source)
    }

    /// Adds the `service-defaults` of a name that only the controller uses.
    pub(crate) fn add_protocol(&mut self, name: &str, protocol: &str, source: &str) -> Result<(), String> {
        self.add(Kind::ServiceDefaults, name, source, json!({"Protocol": protocol}))
    }

    /// The fields of an entry of a service, to which several sources may add. The entry is created if no source has it.
    pub(crate) fn shared(&mut self, kind: Kind, service: &str) -> Result<&mut Value, String> {
        let key = (kind, service.to_owned());
        if !self.wanted.contains_key(&key) {
            self.need(&key);
            self.check_free(&key)?;
        }
        let new = || WantedEntry { source: shared_source(kind, service), fields: json!({}) };
        Ok(&mut self.wanted.entry(key).or_insert_with(new).fields)
    }

    /// Whether an entry exists once the wanted ones are written.
    pub(crate) fn has(&self, kind: Kind, name: &str) -> bool {
        let key = (kind, name.to_owned());
        self.wanted.contains_key(&key) || self.fixed(&key).is_some()
    }

    /// Whether a name stands for hosts outside the mesh.
    pub(super) fn is_destination(&self, name: &str) -> bool {
        let key = (Kind::ServiceDefaults, name.to_owned());
        match self.wanted.get(&key) {
            Some(wanted) => has_destination(&wanted.fields),
            None => self.fixed(&key).is_some_and(|stored| stored.has_destination),
        }
    }

    /// Whether the entry of a terminating gateway names a service.
    pub(crate) fn is_linked(&self, service: &str) -> bool {
        let is_gateway = |key: &EntryKey| key.0 == Kind::TerminatingGateway;
        if self.wanted.iter().any(|(key, wanted)| is_gateway(key) && mentions(&wanted.fields).contains(service)) {
            return true;
        }

        // A stored entry counts only if the controller will not replace or delete it.
        let stored_gateways = self.stored.keys().filter(|key| is_gateway(key));
        stored_gateways.filter_map(|key| self.fixed(key)).any(|stored| stored.mentions.contains(service))
    }

    /// The sources of the intentions for `*` or for `*/*`.
    pub(crate) fn wildcard_sources(&self, destination: &str) -> Vec<WithJson<IntentionSource>> {
        let key = (Kind::ServiceIntentions, destination.to_owned());
        match self.wanted.get(&key) {
            Some(wanted) => intention_sources(&wanted.fields),
            None => self.fixed(&key).map(|stored| stored.wildcard_sources.clone()).unwrap_or_default(),
        }
    }

    /// Whether the intentions for a destination require a JWT of all their sources.
    pub(crate) fn requires_jwt(&self, destination: &str) -> bool {
        let key = (Kind::ServiceIntentions, destination.to_owned());
        match self.wanted.get(&key) {
            Some(wanted) => requires_jwt(&wanted.fields),
            None => self.fixed(&key).is_some_and(|stored| stored.requires_jwt),
        }
    }

    /// Whether the `mesh` entry lets services accept calls without TLS.
    pub(crate) fn allows_permissive(&self) -> bool {
        let key = (Kind::Mesh, MESH_NAME.to_owned());
        match self.wanted.get(&key) {
            Some(wanted) => allows_permissive(&wanted.fields),
            None => self.fixed(&key).is_some_and(|stored| stored.allows_permissive),
        }
    }

    /// The protocol that the entries give a service; `None` if they give none, which means `tcp`.
    pub(crate) fn protocol(&self, service: &str) -> Option<String> {
        self.protocol_of(Kind::ServiceDefaults, service)
            .or_else(|| self.protocol_of(Kind::ProxyDefaults, PROXY_DEFAULTS_NAME))
    }

    fn protocol_of(&self, kind: Kind, name: &str) -> Option<String> {
        let key = (kind, name.to_owned());
        let protocol = match self.wanted.get(&key) {
            Some(wanted) => lenient::decode::<ProtocolFields>(&wanted.fields).general().to_lowercase(),
            None => self.fixed(&key)?.protocol.to_lowercase(),
        };
        (!protocol.is_empty()).then_some(protocol)
    }

    /// The protocol that `PortProtocols` sets for a port of a service.
    fn named_port_protocol(&self, service: &str, port: &str) -> Option<String> {
        let key = (Kind::ServiceDefaults, service.to_owned());
        Some(match self.wanted.get(&key) {
            Some(wanted) => lenient::decode::<ProtocolFields>(&wanted.fields).port_protocols.get(port)?.to_lowercase(),
            None => self.fixed(&key)?.port_protocols.get(port)?.to_lowercase(),
        })
    }

    /// The protocol that the entries give a port of a service. `tcp` for all services is none.
    pub(crate) fn port_protocol(&self, service: &str, port: Option<&str>) -> Option<String> {
        port.and_then(|port| self.named_port_protocol(service, port))
            .or_else(|| self.protocol_of(Kind::ServiceDefaults, service))
            .or_else(|| self.protocol(service).filter(|protocol| protocol != "tcp"))
    }

    /// Adds the `service-defaults` in which a service gets protocols.
    pub(crate) fn claim_protocol(&mut self, service: &str) -> Result<(), String> {
        // Routes that need a protocol which the service cannot get must not keep other routes from being written.
        let is_new = !self.stored.contains_key(&(Kind::ServiceDefaults, service.to_owned()));
        if is_new && let Some(why) = self.refused.get(&shared_source(Kind::ServiceDefaults, service)) {
            return Err(format!("the servers refuse another one ({why})"));
        }
        // A linked cluster adds the protocols of this one to its entry.
        let is_linked =
            self.linked(&(Kind::ServiceDefaults, service.to_owned())).is_some_and(|entry| !entry.is_abandoned);
        self.shared(Kind::ServiceDefaults, service).map(drop).or_else(|why| if is_linked { Ok(()) } else { Err(why) })
    }

    /// Adds the entry of a service that has no instances, and whose name only the controller uses.
    pub(crate) fn add_virtual(
        &mut self,
        (kind, fields): (Kind, Value),
        name: &str,
        protocol: &str,
        source: &str,
    ) -> Result<(), String> {
        self.check_free(&(kind, name.to_owned()))?;
        self.add_protocol(name, protocol, source)?;
        self.add(kind, name, source, fields)
    }
}

fn fields_of(document: &impl Serialize) -> Value {
    let mut fields = weft_codec::json::value(document);
    if let Some(fields) = fields.as_object_mut() {
        fields.shift_remove("Name");
    }
    fields
}

/// The source of an entry of a service to which no resource but only Services and routes have added.
fn shared_source(kind: Kind, service: &str) -> String {
    if kind == Kind::ProxyDefaults {
        return "the link between clusters".to_owned();
    }
    format!("the {} of {service}", if kind == Kind::ServiceDefaults { "protocol" } else { "resolver" })
}

/// Whether a source is that of a protocol which a Service or a route needs.
pub(crate) fn is_protocol(source: &str) -> bool {
    source.starts_with(&shared_source(Kind::ServiceDefaults, ""))
}

fn has_destination(document: &Value) -> bool {
    document["Destination"].is_object()
}

fn allows_permissive(document: &Value) -> bool {
    lenient::decode::<MeshFields>(document).allows_permissive
}

/// Collects the names, at any depth of an entry, that may refer to other entries.
pub(crate) fn mentions(document: &Value) -> BTreeSet<String> {
    if let Some(items) = document.as_array() {
        return items.iter().flat_map(mentions).collect();
    }

    let Some(fields) = document.as_object() else { return BTreeSet::new() };
    fields.iter().flat_map(|(key, value)| mentions_in_field(key, value)).collect()
}

fn mentions_in_field(key: &str, value: &Value) -> BTreeSet<String> {
    match (key, value.as_str()) {
        ("Name" | "Service" | "From" | "To", Some(name)) => BTreeSet::from([name.to_owned()]),
        ("Callers" | "Except", None) if value[0].is_string() => lenient::decode(value),
        // Users choose the keys of these maps, so a key such as `Name` means nothing there.
        ("Meta" | "RequestHeaders" | "ResponseHeaders", None) => BTreeSet::new(),
        _ => mentions(value),
    }
}
