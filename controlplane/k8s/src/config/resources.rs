//! The config entries of weft's own resources, and their status. No IO.

use std::sync::Arc;

use serde_json::{Value, json};
use weft_model::config_entry::MutualTlsMode;
use weft_model::config_entry::canary::{Phase, Status};
use weft_model::config_entry::{
    Canary, ConfigEntry, Kind, MESH_NAME, ProxyDefaults, ServiceDefaults, ServiceIntentions, TerminatingGateway,
};
use weft_model::intention::Action;
use weft_model::names::WILDCARD;
use weft_model::names::namespace::split;

use super::conditions::{Conditions, Fault};
use super::entries::{Entries, WantedEntry, mentions};
use super::kinds::{CUSTOM_KINDS, CustomKind, IntentionsSpec};
use super::{Update, WriteResults};
use crate::cluster::Cluster;
use crate::kubernetes::{Object, Resource};
use crate::lenient;
use crate::names::FINALIZER;
use crate::owners::Owners;
use crate::owners::mirroring::mirror;
use crate::owners::uses::Subject;
use crate::pod::annotations::Annotations;
use crate::report::Problem;
use crate::settings::{Settings, may_use};

/// The annotation with which a resource takes over an entry that somebody else has written.
const MIGRATE: &str = "consul.hashicorp.com/migrate-entry";

/// A resource, and why its entry is not written.
pub(crate) struct Planned {
    resource: Resource,
    object: Arc<Object>,
    fault: Option<Fault>,
    /// The settings of the entry that have no effect.
    notices: Vec<String>,
    is_permissive: bool,
    canary: Option<Status>,
}

/// Adds the config entries of all custom resources. If two define the same entry, the older one gets it.
pub(super) fn plan(settings: &Settings, cluster: &Cluster, entries: &mut Entries<'_>) -> Vec<Planned> {
    let mut planned = Vec::new();
    for kind in CUSTOM_KINDS {
        let mut objects: Vec<_> = cluster.resources(kind).collect();
        objects.sort_by_cached_key(|object| object.age());

        // The stored entries of invalid resources are frozen, which keeps them unchanged. This comes first, so that no
        // other resource can take them.
        let mut decoded = Vec::new();
        for object in objects {
            let entry = (!object.is_being_deleted()).then(|| owned_entry(settings, cluster, kind, object));
            if matches!(entry, Some(Err(_))) {
                freeze(settings, cluster, entries, kind, object);
            }
            decoded.push((object, entry));
        }

        for (object, entry) in decoded {
            // The resources of other namespaces may belong to another installation, unless this one has written their entry.
            if settings.watches(object.namespace()) || entries.is_written_by(None, &source(&kind.resource, object)) {
                planned.push(plan_resource(settings, cluster, entries, kind, object, entry));
            }
        }
    }
    planned
}

/// Adds the entry of one resource. `entry` is `None` if the resource is being deleted.
///
/// A resource with a fault keeps its stored entries, so that a mistake cannot remove an intention that denies.
fn plan_resource(
    settings: &Settings,
    cluster: &Cluster,
    entries: &mut Entries<'_>,
    kind: &CustomKind,
    object: &Arc<Object>,
    entry: Option<Result<ConfigEntry, Fault>>,
) -> Planned {
    let mut planned = Planned {
        resource: kind.resource,
        object: Arc::clone(object),
        fault: None,
        notices: Vec::new(),
        is_permissive: false,
        canary: (kind.entry == Kind::Canary).then(Status::default),
    };

    match entry {
        None => {}
        Some(Err(fault)) => planned.fault = Some(fault),
        Some(Ok(entry)) => {
            planned.notices = notices(&entry);
            planned.is_permissive = is_permissive(&entry);
            planned.canary = entry.document().map(|canary| entries.canary_status(canary));

            let source = source(&kind.resource, object);
            // While a service moves between mesh namespaces, its name in `default` gets the entry too.
            if let Some(former) = former_name(settings, cluster, object, &entry) {
                // As before the move, an older resource or somebody else may have this entry.
                let _ = add(entries, object, &source, &entry, former);
            }
            planned.fault = add(entries, object, &source, &entry, entry.name()).err();
        }
    }

    if planned.fault.is_some() {
        freeze(settings, cluster, entries, kind, object);
    }
    planned
}

/// Keeps the stored entries of a resource with a fault: without them, an intention that denies would be gone. An entry for
/// another owner's name stays only if it allows nothing.
fn freeze(settings: &Settings, cluster: &Cluster, entries: &mut Entries<'_>, kind: &CustomKind, object: &Object) {
    let stays = |entry: &ConfigEntry| only_forbids(entry) || check_owner(settings, cluster, object, entry).is_ok();
    entries.freeze(&source(&kind.resource, object), stays);
}

/// The settings of an entry that proxies ignore or replace.
pub(crate) fn notices(entry: &ConfigEntry) -> Vec<String> {
    weft_mesh::settings_without_effect(entry).iter().map(ToString::to_string).collect()
}

fn is_permissive(entry: &ConfigEntry) -> bool {
    entry.document::<ServiceDefaults>().is_some_and(|defaults| defaults.mutual_tls_mode == MutualTlsMode::Permissive)
        || entry
            .document::<ProxyDefaults>()
            .is_some_and(|defaults| defaults.mutual_tls_mode == MutualTlsMode::Permissive)
}

/// The name of an object in the metadata of its entries.
pub(crate) fn source<Spec, ObjectStatus>(resource: &Resource, object: &Object<Spec, ObjectStatus>) -> String {
    format!("{} {}", resource.kind, object.key())
}

/// The name that the entry of a resource had before its namespace began to move.
fn former_name<'a>(settings: &Settings, cluster: &Cluster, object: &Object, entry: &'a ConfigEntry) -> Option<&'a str> {
    match split(entry.name()) {
        _ if entry.kind() == Kind::Canary => None,
        (namespace, _) if namespace != object.namespace() || !cluster.owners.moving.contains(namespace) => None,
        (_, WILDCARD) => {
            let IntentionsSpec { destination, .. } = lenient::decode(&object.spec);
            (!settings.enforces_owners() && destination.namespace.is_none()).then_some(WILDCARD)
        }
        _ => cluster.owners.former_name(entry.name()),
    }
}

/// Whether the deletion of an entry could only allow more.
fn only_forbids(entry: &ConfigEntry) -> bool {
    let denies = |all: &ServiceIntentions| all.sources.iter().all(|source| source.action == Some(Action::Deny));
    entry.kind() == Kind::Invariant || entry.document().is_some_and(denies)
}

fn owned_entry(
    settings: &Settings,
    cluster: &Cluster,
    kind: &CustomKind,
    object: &Object,
) -> Result<ConfigEntry, Fault> {
    let outside = || {
        Fault::new("NamespaceNotInMesh", format!("the namespace {} is not in the mesh: label it", object.namespace()))
    };
    let namespace = cluster.mesh_namespace(settings, object.namespace()).ok_or_else(outside)?;
    let entry = entry(settings, namespace, &cluster.owners, kind, object)?;
    check_owner(settings, cluster, object, &entry).map(|()| entry).map_err(Fault::with("NotOwner"))
}

/// Checks that the namespace of a resource owns everything that its config entry affects.
fn check_owner(settings: &Settings, cluster: &Cluster, object: &Object, entry: &ConfigEntry) -> Result<(), String> {
    // A discovery chain that leads to an entry of the controller would keep it from being deleted.
    let is_in_chain =
        matches!(entry.kind(), Kind::ServiceRouter | Kind::ServiceSplitter | Kind::ServiceResolver | Kind::Canary);
    let fields = is_in_chain.then(|| entry.to_json());
    let reserved = fields.iter().flat_map(mentions).filter(|name| settings.is_reserved(name)).map(Subject::Service);

    // The status of a canary has the callers and figures of its versions. A name without an owner may be a subset.
    let versions = entry.document().into_iter().flat_map(Canary::possible_services).map(|name| name.to_string());
    let versions = versions.filter(|name| !cluster.owners.of(&name.to_lowercase()).is_empty()).map(Subject::Service);

    for subject in reserved.chain(versions).chain(Subject::of_entry(entry)) {
        cluster.owners.check(settings, object.namespace(), &subject)?;
    }
    Ok(())
}

/// The entry of a resource, without a look at the owners of its names.
pub(crate) fn entry(
    settings: &Settings,
    namespace: &Object,
    owners: &Owners,
    kind: &CustomKind,
    object: &Object,
) -> Result<ConfigEntry, Fault> {
    let entry = kind.entry(object, mirror(settings, namespace), owners).map_err(Fault::with("Invalid"))?;
    if settings.is_reserved(entry.name()) {
        return Err(Fault::new(
            "NameNotAllowed",
            format!("names that begin with {}_ belong to the controller", settings.owner()),
        ));
    }

    // A terminating gateway gets the identities of its services.
    let linked = entry.document::<TerminatingGateway>().into_iter().flat_map(|gateway| &gateway.services);
    // A Destination concerns the calls of all transparent proxies.
    let mesh = entry.document::<ServiceDefaults>().filter(|defaults| defaults.destination.is_some()).map(|_| MESH_NAME);
    for name in std::iter::once(entry.name()).chain(mesh).chain(linked.map(|service| service.name.as_str())) {
        may_use(namespace, name).map_err(Fault::with("NameNotAllowed"))?;
    }
    Ok(entry)
}

fn add(entries: &mut Entries<'_>, object: &Object, source: &str, entry: &ConfigEntry, name: &str) -> Result<(), Fault> {
    let key = (entry.kind(), name.to_owned());
    let migrates =
        Annotations(object.annotations()).switch(MIGRATE).map_err(Fault::with("Invalid"))?.unwrap_or_default();
    match (entries.check_free(&key), entries.is_foreign(&key)) {
        (Ok(()), _) => {}
        (Err(_), true) if migrates => {}
        (Err(why), true) => {
            return Err(Fault::new(
                "ExternallyManagedConfigError",
                format!("{why}: to replace it, add the annotation {MIGRATE}: \"true\""),
            ));
        }
        (Err(why), false) => return Err(Fault::new("Conflicted", why)),
    }
    entries.wanted.insert(key, WantedEntry { source: source.to_owned(), fields: entry.to_json() });
    Ok(())
}

impl Planned {
    /// Whether the servers will change the status of the resource by themselves.
    pub(super) fn is_progressing(&self) -> bool {
        self.fault.is_none() && self.canary.as_ref().is_some_and(|status| !status.phase.has_ended())
    }

    /// The settings of the resource that have no effect, although its entry is written.
    pub(super) fn problems(&self, entries: &Entries<'_>) -> Vec<Problem> {
        let unallowed = (self.is_permissive && !entries.allows_permissive()).then_some(
            "mutualTLSMode permissive has no effect: set allowEnablingPermissiveMutualTLS in the resource Mesh",
        );
        self.notices
            .iter()
            .map(String::as_str)
            .chain(unallowed)
            .map(|why| Problem::of(self.resource, &self.object, why))
            .collect()
    }

    /// The status and the finalizers that the resource should have after the entries were written.
    pub(super) fn update(&self, results: &WriteResults<'_>) -> Update {
        let object = &*self.object;
        let refusal = results.refused.get(&source(&self.resource, object)).map(|why| Fault::new("Refused", why));

        // The finalizer keeps a deleted resource until its entry is deleted too.
        let mut finalizers = object.metadata.finalizers.clone().unwrap_or_default();
        if object.is_being_deleted() && refusal.is_none() {
            finalizers.retain(|finalizer| finalizer != FINALIZER);
        } else if !object.is_being_deleted() && self.fault.is_none() && !finalizers.iter().any(|name| name == FINALIZER)
        {
            finalizers.push(FINALIZER.to_owned());
        }

        let fault = self.fault.clone().or(refusal);
        let stored = object.stored_status();
        let conditions = Conditions::new(object, &stored.conditions, results.now);
        let is_gone = object.is_being_deleted() && fault.is_none();
        let synced = conditions.unless("Synced", fault.as_ref());
        let status = match &self.canary {
            _ if is_gone => Value::Null,
            Some(canary) => {
                let promoted = conditions.unless("Promoted", not_promoted(canary).as_ref());
                json!({"conditions": [synced, promoted], "phase": canary.phase, "step": canary.step})
            }
            None => json!({"conditions": [synced]}),
        };

        Update {
            resource: self.resource,
            object: Arc::clone(&self.object),
            status,
            finalizers: Some(finalizers),
            faults: fault.into_iter().collect(),
        }
    }
}

fn not_promoted(canary: &Status) -> Option<Fault> {
    let reason = match canary.phase {
        Phase::Promoted => return None,
        Phase::Pending => "Pending",
        Phase::Running => "Running",
        Phase::Paused => "Paused",
        Phase::RolledBack => "RolledBack",
        Phase::NotStarted => "NotStarted",
    };
    Some(Fault::new(reason, &canary.reason))
}
