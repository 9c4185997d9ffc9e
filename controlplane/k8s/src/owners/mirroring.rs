//! The namespace of the mesh in which the objects of a namespace of Kubernetes are.
//!
//! A mirrored namespace that has claimed names in `default` before is *moving*: each of these services has its former name
//! and its new one, until the label says `mirror-only`. The config entries for that come from `config::moves`.

use weft_model::names::namespace::{self, DEFAULT};

use super::Owners;
use crate::kubernetes::Object;
use crate::names::NAMESPACE_KEY;
use crate::settings::Settings;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mirroring {
    /// The services are in `default`.
    Off,
    /// The services are in the namespace with the same name, and keep their former names too.
    On,
    /// Like `On`, without the former names.
    Only,
}

impl Mirroring {
    pub(crate) fn parse(label: &str) -> Option<Self> {
        match label {
            DEFAULT => Some(Self::Off),
            "mirror" => Some(Self::On),
            "mirror-only" => Some(Self::Only),
            _ => None,
        }
    }

    /// Reads a namespace's label, with the installation's setting as the default.
    pub(crate) fn of(settings: &Settings, namespace: &Object) -> Self {
        if namespace.name() == settings.namespace {
            return Self::Off;
        }

        match namespace.label(NAMESPACE_KEY).and_then(Self::parse) {
            Some(chosen) => chosen,
            None if settings.mirrors_namespaces() => Self::On,
            None => Self::Off,
        }
    }
}

/// The namespace of the mesh for the new pods and the resources of a namespace.
pub(crate) fn mirror<'a>(settings: &Settings, namespace: &'a Object) -> &'a str {
    if Mirroring::of(settings, namespace) == Mirroring::Off { DEFAULT } else { namespace.name() }
}

impl Owners {
    pub(super) fn mirroring(&self, namespace: &str) -> Mirroring {
        self.mirrored.get(namespace).copied().unwrap_or(Mirroring::Off)
    }

    /// Recomputes which namespaces are moving. Only a namespace with a claim in `default` can be.
    pub(super) fn find_moves(&mut self) {
        self.moving.clear();
        for (name, claims) in &self.claims {
            if !is_in_default(name) {
                continue;
            }

            for claim in claims {
                let is_moving = match self.mirroring(&claim.namespace) {
                    // A namespace that has lost its label moves back for as long as it has pods with new names.
                    Mirroring::Off => self.has_new_names(&claim.namespace),
                    Mirroring::On => true,
                    Mirroring::Only => false,
                };
                if is_moving {
                    self.moving.insert(claim.namespace.clone());
                }
            }
        }
    }

    /// Whether any claimed name begins with `NAMESPACE/`.
    fn has_new_names(&self, namespace: &str) -> bool {
        let first = self.claims.range(format!("{namespace}/")..).next();
        namespace != DEFAULT && first.is_some_and(|(name, _)| namespace::split(name).0 == namespace)
    }

    /// The former names of the services that a moving namespace has run.
    pub(crate) fn former_names<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a str> {
        let names = self.claims.keys().map(String::as_str);
        names.filter(move |name| is_in_default(name) && self.is_moved(namespace, name))
    }

    fn is_moved(&self, namespace: &str, former: &str) -> bool {
        self.moving.contains(namespace) && self.claim(namespace, former).is_some_and(|claim| claim.runs)
    }

    /// The former name of a service that a moving namespace has run or configured.
    pub(crate) fn former_name<'a>(&self, service: &'a str) -> Option<&'a str> {
        let (namespace, name) = namespace::split(service);
        (self.moving.contains(namespace) && self.claim(namespace, &name.to_lowercase()).is_some()).then_some(name)
    }

    /// The other names of a service that moves: its former one first, and its new one in each namespace that has run it.
    pub(crate) fn other_names(&self, service: &str) -> Vec<String> {
        let (service_namespace, name) = namespace::split(service);
        if self.moving.is_empty() || (service_namespace != DEFAULT && !self.is_moved(service_namespace, name)) {
            return Vec::new();
        }

        let mut names = vec![name.to_owned()];
        for moving in &self.moving {
            if self.is_moved(moving, name) {
                names.push(namespace::join(moving, name));
            }
        }
        names.retain(|other| other != service);
        names
    }

    /// The full name that a name means in the objects of a mirrored namespace. During a move, a name that the namespace
    /// does not have keeps its meaning.
    pub(crate) fn resolve(&self, namespace: &str, name: &str) -> String {
        let own = namespace::qualify(namespace, name);
        let is_own = self.is_moved(namespace, name) || self.claims.contains_key(&own.to_lowercase());
        if is_own || !self.moving.contains(namespace) { own } else { namespace::qualify(DEFAULT, name) }
    }
}

pub(crate) fn is_in_default(service: &str) -> bool {
    namespace::split(service).0 == DEFAULT
}
