//! Which namespace of Kubernetes owns the name of a service. A name in the mesh's namespace `default` belongs to those that
//! list it in their annotation, or else to the first one that has used it. Each other namespace of the mesh belongs to the
//! one with its name. The namespace of the installation may use all names. Only `store` has IO.
//!
//! ```text
//! watches ─> Cluster ─> uses of names ─> claims in the key/value store ─> Cluster with Owners ─> the other loops
//! ```

pub(crate) mod mirroring;
pub(crate) mod store;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod uses;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weft_model::names::namespace::{DEFAULT, split};
use weft_policy::controller_limits::CLAIMS_MAX;

use crate::cluster::Cluster;
use crate::kubernetes::Object;
use crate::names::SERVICES_ANNOTATION;
use crate::settings::{Settings, listed_names, pattern_fits};
use mirroring::{Mirroring, is_in_default, mirror};
use uses::{Subject, Use};

/// The record that a namespace has used a name. It stays until the namespace is deleted, because intentions may still allow
/// the name when its pods are gone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Claim {
    /// Empty if the catalog had instances from outside the cluster first.
    namespace: String,
    /// Whether the namespace has run the service, and not only configured it.
    runs: bool,
}

/// The claims of each name, from the oldest to the newest. Names outside `default` have one only during a move.
type Claims = BTreeMap<String, Vec<Claim>>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Owners {
    claims: Claims,
    /// The patterns in the annotations of namespaces, each with its namespace.
    lists: Vec<(String, String)>,
    /// The namespaces whose new pods are outside `default`.
    mirrored: BTreeMap<String, Mirroring>,
    /// The namespaces whose services have their former names and their new ones.
    pub(crate) moving: BTreeSet<String>,
    /// Whether mirrored namespaces can claim names in `default`, for pods that are older than all claims.
    adopts: bool,
    /// A number that changes when an unchanged object may have got or lost the right to a name.
    pub(crate) generation: u64,
}

/// The name under which a service is claimed. The catalog ignores case, and the identity of a service covers its sidecars.
fn claimed_name(service: &str) -> String {
    service.to_lowercase().trim_end_matches("-sidecar-proxy").to_owned()
}

impl Owners {
    fn new<'a>(settings: &Settings, claims: Claims, namespaces: impl Iterator<Item = &'a Object>) -> Self {
        let is_synced = |name: &str| settings.sync.to_catalog && settings.sync.namespaces.contains(name);
        let mut lists = Vec::new();
        let mut mirrored = BTreeMap::new();
        for namespace in namespaces {
            if !settings.watches(namespace.name()) && !is_synced(namespace.name()) {
                continue;
            }

            if mirror(settings, namespace) != DEFAULT {
                mirrored.insert(namespace.name().to_owned(), Mirroring::of(settings, namespace));
            }
            // A lone `*` only lifts the limit of the namespace.
            let patterns = listed_names(namespace).into_iter().flatten().filter(|pattern| pattern != "*");
            lists.extend(patterns.map(|pattern| (pattern, namespace.name().to_owned())));
        }
        Self { claims, lists, mirrored, ..Self::default() }
    }

    /// The owners if nothing but the objects of this cluster had ever claimed a name.
    pub(crate) fn assumed(settings: &Settings, cluster: &Cluster) -> Self {
        let mut owners = Self::remaining(settings, cluster, Claims::new());
        let uses = uses::all(settings, cluster, &owners);
        owners.record(settings, &uses, BTreeSet::new());
        owners
    }

    /// The owners of a claimed name: the namespaces with the most specific pattern for it, or else that of its first claim.
    pub(crate) fn of<'a>(&'a self, name: &'a str) -> Vec<&'a str> {
        if !is_in_default(name) {
            return vec![split(name).0];
        }

        let mut matching = Vec::new();
        for (pattern, namespace) in &self.lists {
            if pattern_fits(pattern, name) && self.list_applies(namespace, name) {
                // An exact name overrides a wildcard, and a longer pattern overrides a shorter one.
                let specificity = (!pattern.ends_with('*'), pattern.len());
                matching.push((specificity, namespace.as_str()));
            }
        }

        let Some(highest) = matching.iter().map(|(specificity, _)| *specificity).max() else {
            return match self.claims.get(name).and_then(|claims| claims.first()) {
                Some(oldest) => vec![oldest.namespace.as_str()],
                None => Vec::new(),
            };
        };
        matching.retain(|(specificity, _)| *specificity == highest);
        matching.into_iter().map(|(_, namespace)| namespace).collect()
    }

    /// Whether a namespace's annotation applies to a name in `default`. A mirrored namespace lists its new names there, so its
    /// list applies only to names that it has already claimed or may still adopt.
    fn list_applies(&self, namespace: &str, name: &str) -> bool {
        self.adopts || !self.mirrored.contains_key(namespace) || self.claim(namespace, name).is_some()
    }

    fn claim(&self, namespace: &str, name: &str) -> Option<&Claim> {
        self.claims.get(name)?.iter().find(|claim| claim.namespace == namespace)
    }

    /// For each namespace, the services in `default` that it has run, and that no other one owns.
    pub(crate) fn run_by_namespace(&self) -> BTreeMap<&str, Vec<String>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for name in self.claims.keys().filter(|name| is_in_default(name)) {
            if let [namespace] = self.of(name)[..]
                && self.claim(namespace, name).is_some_and(|claim| claim.runs)
            {
                all.entry(namespace).or_default().push(name.clone());
            }
        }
        all
    }

    /// Checks that a namespace owns something, if the installation enforces that.
    pub(crate) fn check(&self, settings: &Settings, namespace: &str, subject: &Subject) -> Result<(), String> {
        if subject.is_enforced(settings) { self.owns(settings, namespace, subject) } else { Ok(()) }
    }

    /// Checks that a Kubernetes namespace owns a service name or a mesh-wide setting, whether or not the installation
    /// enforces ownership. The error says how to resolve the conflict.
    pub(crate) fn owns(&self, settings: &Settings, namespace: &str, subject: &Subject) -> Result<(), String> {
        // The namespace of the installation owns everything.
        if namespace == settings.namespace {
            return Ok(());
        }
        let service = match subject {
            Subject::Service(service) => service,
            Subject::Mesh(what) => {
                return Err(format!(
                    "{what} concerns the whole mesh: put it into the namespace {}",
                    settings.namespace
                ));
            }
        };

        let name = claimed_name(service);
        // A service with the name of a Service's resolver would get its calls.
        if settings.is_reserved(&name) || split(&name).1.contains('/') || name.trim() != name {
            return Err(format!("the name {service:?} is reserved: choose another one"));
        }

        // A namespace that has finished moving its services into its own mesh namespace has given up their names in
        // `default`.
        let has_left = is_in_default(&name) && self.mirroring(namespace) == Mirroring::Only;
        let owners = self.of(&name);
        if owners.contains(&namespace) && !has_left {
            return Ok(());
        }

        // The name is refused. The remedy depends on whether a mirrored namespace is involved.
        if !is_in_default(&name) || self.mirrored.contains_key(namespace) {
            let other = split(&name).0;
            let own = &settings.namespace;
            return Err(format!(
                "the name {service:?} belongs to the namespace {other} of the mesh, not to {namespace}: put a resource \
                 into its namespace or into {own}, and recreate a pod"
            ));
        }
        let state = match &owners[..] {
            [] => format!("is not among the names of the namespace {namespace}, which can claim {CLAIMS_MAX}"),
            [""] => "belongs to a service outside this cluster".to_owned(),
            [owner, ..] => format!("belongs to the namespace {owner}"),
        };
        Err(format!(
            "the name {service:?} {state}: choose another name, or list it in the annotation {SERVICES_ANNOTATION} of each \
             namespace that may use it"
        ))
    }

    /// Whether a use of a name still has to be recorded. `runs` is false if the namespace only configures the service.
    fn lacks(&self, settings: &Settings, namespace: &str, name: &str, runs: bool) -> bool {
        // Administrators write the intentions of a service before it runs in another namespace.
        if !runs && namespace == settings.namespace {
            return false;
        }

        let is_recorded = self.claim(namespace, name).is_some_and(|claim| claim.runs || !runs);
        !is_recorded && self.may_claim(settings, namespace, name, runs)
    }

    /// Whether a namespace may get a claim to a name.
    fn may_claim(&self, settings: &Settings, namespace: &str, name: &str, runs: bool) -> bool {
        let owners = self.of(name);
        let is_mirrored = self.mirrored.contains_key(namespace);

        // Names outside `default` are claimed only while their namespace moves.
        if !is_in_default(name) {
            let is_new = runs || self.former_name(name).is_none();
            let is_owner = owners == [namespace] && !name.ends_with('*');
            return is_mirrored && self.moving.contains(namespace) && is_owner && is_new;
        }

        if is_mirrored && !self.adopts {
            return false;
        }
        !settings.enforces_owners() || owners.is_empty() || owners.contains(&namespace)
    }

    /// The owners in a cluster, without the claims of namespaces that are gone or have lost the name.
    fn remaining(settings: &Settings, cluster: &Cluster, mut claims: Claims) -> Self {
        for name_claims in claims.values_mut() {
            name_claims.retain(|claim| claim.namespace.is_empty() || cluster.namespace(&claim.namespace).is_some());
        }

        // The surviving claims and the annotations decide who owns each name now.
        let mut owners = Self::new(settings, claims.clone(), cluster.namespaces.values().map(|namespace| &**namespace));
        if settings.enforces_owners() {
            for (name, name_claims) in &mut claims {
                name_claims.retain(|claim| owners.of(name).contains(&claim.namespace.as_str()));
            }
        }
        claims.retain(|_, name_claims| !name_claims.is_empty());

        owners.claims = claims;
        owners.find_moves();
        owners
    }

    /// Records which Kubernetes namespace has claimed which service name, in the order of `uses` and up to `CLAIMS_MAX`
    /// per namespace. Then recomputes which namespaces are moving between the mesh namespace `default` and their own.
    ///
    /// `outside` are the names without an owner that have instances outside the cluster. Their claims have no
    /// namespace.
    fn record(&mut self, settings: &Settings, uses: &[Use], outside: BTreeSet<String>) {
        self.claims.extend(outside.into_iter().map(|name| (name, vec![Claim::default()])));

        // A name outside `default` keeps its claim only during a move. On the way back, it also needs a running pod.
        let running: BTreeSet<_> =
            uses.iter().filter(|usage| usage.runs).filter_map(|usage| usage.subject.claimed_name()).collect();
        self.claims.retain(|name, _| match split(name).0 {
            DEFAULT => true,
            namespace => {
                self.moving.contains(namespace) && (self.mirrored.contains_key(namespace) || running.contains(name))
            }
        });

        let mut counts = BTreeMap::<String, usize>::new();
        for claim in self.claims.values().flatten() {
            *counts.entry(claim.namespace.clone()).or_default() += 1;
        }

        for usage in uses {
            let Some(name) = usage.subject.claimed_name() else { continue };
            let namespace = &usage.key.namespace;
            let count = counts.entry(namespace.clone()).or_default();
            if *count >= CLAIMS_MAX || !self.lacks(settings, namespace, &name, usage.runs) {
                continue;
            }
            // A namespace that has a claim already has now begun to run the service.
            let claims = self.claims.entry(name).or_default();
            if let Some(claim) = claims.iter_mut().find(|claim| claim.namespace == *namespace) {
                claim.runs = true;
            } else {
                claims.push(Claim { namespace: namespace.clone(), runs: usage.runs });
                *count += 1;
            }
        }

        // From now on, a namespace with its own mesh namespace can no longer claim names in `default` for older pods.
        self.adopts = false;
        self.find_moves();
    }

    /// Takes over the generation of `former`, and increments it if existing objects have to be checked again.
    fn follow(&mut self, former: &Self) {
        // A new claim affects only the object that made it, except during a move.
        let claims_changed =
            if self.moving.is_empty() { !self.has_all_claims_of(former) } else { self.claims != former.claims };
        let has_changed = claims_changed || self.lists != former.lists || self.moving != former.moving;
        self.generation = former.generation + u64::from(has_changed);
    }

    fn has_all_claims_of(&self, other: &Self) -> bool {
        other
            .claims
            .iter()
            .all(|(name, claims)| claims.iter().all(|claim| self.claim(&claim.namespace, name).is_some()))
    }
}
