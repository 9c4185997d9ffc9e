//! The config entries of weft's own resources, and their status. No IO.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Value, json};
use weft_model::config_entry::MutualTlsMode;
use weft_model::config_entry::canary::{Phase, Status};
use weft_model::config_entry::{
    Canary, ConfigEntry, Kind, MESH_NAME, ProxyDefaults, ServiceDefaults, ServiceIntentions, TerminatingGateway,
};
use weft_model::intention::Action;
use weft_model::names::WILDCARD;
use weft_model::names::namespace::{DEFAULT, split};

use super::conditions::{Conditions, Fault};
use super::entries::{Entries, WantedEntry, mentions};
use super::kinds::{CUSTOM_KINDS, CustomKind, IntentionsSpec};
use super::service_names::{self, Accounts, Remembered, Rewritten};
use super::sightings::Sightings;
use super::unmatched::{Doubt, Matcher};
use super::{Update, WriteResults, linked, subsets};
use crate::cluster::Cluster;
use crate::kubernetes::{Key, Object, Resource};
use crate::lenient;
use crate::names::{self, DIGEST_META, FINALIZER};
use crate::owners::Owners;
use crate::owners::mirroring::mirror;
use crate::owners::uses::Subject;
use crate::pod::annotations::Annotations;
use crate::report::Problem;
use crate::settings::{Settings, may_use};

/// The annotation with which a resource takes over an entry that somebody else has written.
const MIGRATE: &str = "consul.hashicorp.com/migrate-entry";

/// The reason of a fault that leaves `Synced` true.
pub(super) const WARNING: &str = "Warning";

/// A resource, and why its entry is not written.
pub(crate) struct Planned {
    resource: Resource,
    object: Arc<Object>,
    fault: Option<Fault>,
    /// The settings of the entry that have no effect.
    notices: Vec<String>,
    is_permissive: bool,
    canary: Option<Status>,
    /// The entries that the resource has got.
    entries: Vec<ConfigEntry>,
    /// `None` if the stored list stays, because the resource is invalid.
    services: Option<Vec<Remembered>>,
    /// Where the resource matches nothing, or more than was written.
    warnings: BTreeSet<String>,
    /// What no pod matches, and those of these doubts that the catalog has confirmed.
    pub(super) doubts: Vec<Doubt>,
    unmatched: BTreeSet<String>,
}

/// The entries of a valid resource.
struct Decoded {
    entries: Vec<ConfigEntry>,
    rewritten: Rewritten,
}

/// Adds the config entries of all custom resources. If two define the same entry, the older one gets it.
pub(super) fn plan(settings: &Settings, cluster: &Cluster, entries: &mut Entries<'_>) -> Vec<Planned> {
    let accounts = Accounts::with_linked(settings, cluster, &entries.remote);
    let mut planned = Vec::new();
    let mut needed_subsets = BTreeSet::new();
    for kind in CUSTOM_KINDS {
        let mut objects: Vec<_> = cluster.resources(kind).collect();
        objects.sort_by_cached_key(|object| object.age());

        // The stored entries of invalid resources are frozen, which keeps them unchanged. This comes first, so that no
        // other resource can take them.
        let mut all = Vec::new();
        let mut holders = BTreeMap::new();
        for object in objects {
            let decoded =
                (!object.is_being_deleted()).then(|| decode(settings, cluster, &accounts, entries, kind, object));
            match &decoded {
                None => {}
                Some(Err(_)) => freeze(settings, cluster, entries, kind, object),
                Some(Ok(decoded)) => {
                    let source = source(&kind.resource, object);
                    let held = decoded.entries.iter().filter(|entry| is_written_by(entries, entry, &source));
                    holders.extend(held.map(|entry| (entry.name().to_owned(), source.clone())));
                    needed_subsets.extend(decoded.rewritten.subsets.iter().cloned());
                }
            }
            all.push((object, decoded));
        }

        for (object, decoded) in all {
            // The resources of other namespaces may belong to another installation, unless this one has written their entry.
            if settings.watches(object.namespace()) || entries.is_written_by(None, &source(&kind.resource, object)) {
                planned.push(plan_resource(settings, cluster, entries, kind, object, decoded, &holders));
            }
        }
    }

    for (account, service) in needed_subsets {
        if cluster.may_configure(settings, &service.namespace, &account).is_ok() {
            subsets::add_for(settings, entries, &service, &account);
        }
    }
    planned
}

fn is_written_by(entries: &Entries<'_>, entry: &ConfigEntry, source: &str) -> bool {
    entries.is_written_by(Some(&(entry.kind(), entry.name().to_owned())), source)
}

/// Adds the entries of one resource. `decoded` is `None` if the resource is being deleted. `holders` has the source of each
/// stored entry that is still wanted.
///
/// A resource with a fault keeps its stored entries, so that a mistake cannot remove an intention that denies.
fn plan_resource(
    settings: &Settings,
    cluster: &Cluster,
    entries: &mut Entries<'_>,
    kind: &CustomKind,
    object: &Arc<Object>,
    decoded: Option<Result<Decoded, Fault>>,
    holders: &BTreeMap<String, String>,
) -> Planned {
    let mut planned = Planned {
        resource: kind.resource,
        object: Arc::clone(object),
        fault: None,
        notices: Vec::new(),
        is_permissive: false,
        canary: (kind.entry == Kind::Canary).then(Status::default),
        entries: Vec::new(),
        services: None,
        warnings: BTreeSet::new(),
        doubts: Vec::new(),
        unmatched: BTreeSet::new(),
    };
    let decoded = match decoded {
        None => return planned,
        Some(Err(fault)) => return Planned { fault: Some(fault), ..planned },
        Some(Ok(decoded)) => decoded,
    };

    let source = source(&kind.resource, object);
    let is_for_service = matches!(service_names::subject(kind.entry, object), Ok(Some(_)));
    for entry in decoded.entries {
        planned.notices = notices(&entry);
        planned.is_permissive |= is_permissive(&entry);
        planned.canary = entry.document().map(|canary| entries.canary_status(canary));

        // No webhook could warn if a new pod made one resource displace another.
        if is_for_service
            && let Some(holder) = holders.get(entry.name())
            && *holder != source
        {
            let why = format!("the {} {} comes from {holder}", entry.kind().as_str(), entry.name());
            planned.fault = Some(Fault::new("Conflicted", why));
            continue;
        }

        // While a service moves between mesh namespaces, its name in `default` gets the entry too.
        if let Some(former) = former_name(settings, cluster, object, &entry) {
            // As before the move, an older resource or somebody else may have this entry.
            let _ = add(settings, entries, object, &source, &entry, former);
        }
        match add(settings, entries, object, &source, &entry, entry.name()) {
            Ok(()) => planned.entries.push(entry),
            Err(fault) => planned.fault = Some(fault),
        }
    }

    // A conflict about one account must not keep the entries of the accounts that have left the Service.
    if planned.fault.as_ref().is_some_and(|fault| !is_for_service || fault.reason == "Invalid") {
        freeze(settings, cluster, entries, kind, object);
    }
    let Rewritten { omission, warnings, services, .. } = decoded.rewritten;
    planned.fault = planned.fault.or(omission);
    Planned { warnings, services: Some(services), ..planned }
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

/// Replaces the Services and labels in a resource, decodes its entries, and checks that its namespace owns them.
fn decode(
    settings: &Settings,
    cluster: &Cluster,
    accounts: &Accounts,
    stored: &Entries<'_>,
    kind: &CustomKind,
    object: &Object,
) -> Result<Decoded, Fault> {
    let outside = || {
        Fault::new("NamespaceNotInMesh", format!("the namespace {} is not in the mesh: label it", object.namespace()))
    };
    let namespace = cluster.mesh_namespace(settings, object.namespace()).ok_or_else(outside)?;
    let mut rewritten = service_names::rewrite(settings, accounts, kind.entry, object, mirror(settings, namespace))?;

    let mut entries = Vec::new();
    for spec in std::mem::take(&mut rewritten.specs) {
        let mut resolved = Object { spec: spec.fields, ..object.without_spec() };
        let mut decoded = entry(settings, namespace, &cluster.owners, kind, &resolved)?;
        if let Some(subsets) = resolved.spec.get_mut("subsets") {
            let namespaces = namespaces_of_pods(cluster, object, decoded.name());
            let linked = stored.linked_owners.iter().map(|owner| linked::parts(owner).0);
            let clusters = linked.chain([settings.cluster.as_str()]).collect();
            subsets::labels_to_filters(subsets, &clusters, &namespaces).map_err(Fault::with("Invalid"))?;
            decoded = entry(settings, namespace, &cluster.owners, kind, &resolved)?;
        }

        check_owner(settings, cluster, object, &decoded).map_err(Fault::with("NotOwner"))?;
        linked::check_owner(settings, stored, object.namespace(), &decoded).map_err(Fault::with("NotOwner"))?;
        if !spec.only_updates || is_written_by(stored, &decoded, &source(&kind.resource, object)) {
            entries.push(decoded);
        }
    }
    Ok(Decoded { entries, rewritten })
}

/// The Kubernetes namespaces in which the service of a resource can have pods.
fn namespaces_of_pods<'a>(cluster: &'a Cluster, object: &'a Object, service: &'a str) -> BTreeSet<&'a str> {
    match split(service) {
        (DEFAULT, _) => cluster.owners.of(service).into_iter().chain([object.namespace()]).collect(),
        (mirrored, _) => BTreeSet::from([mirrored]),
    }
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

fn add(
    settings: &Settings,
    entries: &mut Entries<'_>,
    object: &Object,
    source: &str,
    entry: &ConfigEntry,
    name: &str,
) -> Result<(), Fault> {
    let key = (entry.kind(), name.to_owned());
    let migrates =
        Annotations(object.annotations()).switch(MIGRATE).map_err(Fault::with("Invalid"))?.unwrap_or_default();

    let mut fields = entry.to_json();
    let linked = entries.linked(&key);
    if settings.is_linked {
        let digest = names::digest(&fields.to_string(), 32);
        match linked.filter(|linked| !linked.yields_to_resource()) {
            // The servers write the status of a canary, which only one resource can show.
            Some(linked) if linked.digest == digest && entry.kind() != Kind::Canary => {
                entries.need(&key);
                entries.with_equal_resource.insert(key);
                return Ok(());
            }
            Some(linked) => {
                let why = format!(
                    "the {} in {} applies to all linked clusters, and has other rules: make the two equal, or delete one",
                    linked.source,
                    linked.datacenter()
                );
                return Err(Fault::new("Conflicted", why));
            }
            None => fields["Meta"][DIGEST_META] = json!(digest),
        }
    }

    match (entries.check_free(&key), entries.is_foreign(&key)) {
        (Ok(()), _) => {}
        (Err(_), true) if migrates || linked.is_some() => {}
        (Err(why), true) => {
            return Err(Fault::new(
                "ExternallyManagedConfigError",
                format!("{why}: to replace it, add the annotation {MIGRATE}: \"true\""),
            ));
        }
        (Err(why), false) => return Err(Fault::new("Conflicted", why)),
    }
    entries.wanted.insert(key, WantedEntry { source: source.to_owned(), fields });
    Ok(())
}

impl Planned {
    pub(super) fn id(&self) -> (Resource, Key) {
        (self.resource, self.object.key())
    }

    /// Looks for the names and subsets that match no pod, once the plan has all entries.
    pub(super) fn compare_with_pods(&mut self, matcher: &Matcher<'_>) {
        for entry in std::mem::take(&mut self.entries) {
            self.doubts.extend(matcher.doubts(&self.object, &entry));
            self.warnings.extend(matcher.warnings(&self.object, &entry));
        }
    }

    pub(super) fn confirm_doubts(&mut self, sightings: &Sightings) {
        let confirmed = self.doubts.iter().filter(|doubt| sightings.lacks(&doubt.instances));
        self.unmatched = confirmed.map(|doubt| doubt.message.clone()).collect();
    }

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
        let warnings: Vec<_> = self.warnings.union(&self.unmatched).cloned().collect();
        let synced = if warnings.is_empty() {
            conditions.unless("Synced", fault.as_ref())
        } else {
            let warning = format!("Warning: {}", warnings.join("; "));
            match &fault {
                None => conditions.stated("Synced", true, "Synced", &warning),
                Some(fault) => {
                    conditions.stated("Synced", false, fault.reason, &format!("{}. {warning}", fault.message))
                }
            }
        };
        let mut status = match &self.canary {
            _ if is_gone => Value::Null,
            Some(canary) => {
                let promoted = conditions.unless("Promoted", not_promoted(canary).as_ref());
                json!({"conditions": [synced, promoted], "phase": canary.phase, "step": canary.step})
            }
            None => json!({"conditions": [synced]}),
        };
        if let Some(services) = &self.services {
            status["services"] = if services.is_empty() { Value::Null } else { json!(services) };
        }

        Update {
            resource: self.resource,
            object: Arc::clone(&self.object),
            status,
            finalizers: Some(finalizers),
            faults: fault.into_iter().chain(warnings.into_iter().map(Fault::with(WARNING))).collect(),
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
