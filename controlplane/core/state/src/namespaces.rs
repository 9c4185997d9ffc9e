//! What the state knows about namespaces. They have no table: a namespace exists while a name has it.

use weft_model::acl::{AccessLevel, NamedResource, Permission};
use weft_model::catalog::Service;
use weft_model::config_entry::{Kind, ServiceIntentions};
use weft_model::feature::NAMESPACES;
use weft_model::names::{ALL, WILDCARD, namespace};
use weft_model::{NodeName, ServiceId, ServiceName, Topic};

use crate::Legacy;
use crate::{State, StateView};

impl State {
    /// Whether an instance or an intention has ever been outside the namespace `default`.
    #[must_use]
    pub const fn uses_namespaces(&self) -> bool {
        self.uses_namespaces
    }

    /// Whether the row of a changed topic is the first one outside `default`.
    pub(crate) fn begins_namespaces(&self, topic: &Topic) -> bool {
        if self.uses_namespaces || self.level < NAMESPACES {
            false
        } else if let Topic::Service(name) = topic {
            self.first_instance_in(name.namespace()).is_some_and(|first| !first.has_literal_name())
        } else if let Topic::ConfigEntry(Kind::ServiceIntentions, name) = topic {
            let entry = StateView::untracked(self).document::<ServiceIntentions>(name);
            entry.is_some_and(|entry| !entry.names().all(ServiceName::is_in_default))
        } else {
            false
        }
    }

    /// The permission to read every service.
    #[must_use]
    pub const fn to_read_all_services(&self) -> Permission {
        if self.uses_namespaces {
            Permission::AllServices(AccessLevel::Read)
        } else {
            Permission::Prefix(NamedResource::Service, String::new(), AccessLevel::Read)
        }
    }

    /// Whether a name looks like a full name, but its first part is that of [services in `default`](Service::has_literal_name).
    #[must_use]
    pub fn is_literal(&self, name: &str) -> bool {
        self.first_instance_in(namespace::split(name).0).is_some_and(Service::has_literal_name)
    }

    /// The permission that replaces `need`, if that is to read a service whose name [is literal](Self::is_literal).
    #[must_use]
    pub fn literal_permission(&self, need: &Permission) -> Option<Permission> {
        let Permission::Named(NamedResource::Service, name, AccessLevel::Read) = need else { return None };
        self.is_literal(name).then(|| Permission::LiteralService(name.clone(), AccessLevel::Read))
    }

    /// The name and the ID of an instance in `default`, as far as they would take the place of those of a namespace. Their
    /// writer needs the permission for that namespace too.
    pub(crate) fn names_taken_by(&self, node: &NodeName, service: &Service) -> Vec<ServiceName> {
        let is_in_mesh = service.native || service.kind.is_gateway();
        let is_new = self.uses_namespaces && !self.is_literal(service.name.as_str());
        let name = (service.has_literal_name() && (is_in_mesh || is_new)).then(|| service.name.clone());
        let holder = self.first_instance_in(namespace::split(service.id.as_str()).0);
        let takes_id = service.namespace.is_empty()
            && holder.is_some_and(|holder| !holder.has_literal_name())
            && !self.services.contains_key(&(node.clone(), service.id.clone()));
        name.into_iter().chain(takes_id.then(|| service.id.as_str().into())).collect()
    }

    /// Keeps a namespace apart from the services in `default` whose names begin like its own.
    pub(crate) fn check_namespace(&self, service: &Service) -> Result<(), String> {
        let name = &service.name;
        let namespace = service.name.namespace();
        match self.first_instance_in(namespace).filter(|first| first.namespace != service.namespace) {
            None => Ok(()),
            Some(_) if service.namespace.is_empty() => {
                Err(format!("Invalid service name {name:?}: {namespace:?} is a namespace: set it as the Namespace"))
            }
            Some(_) => Err(format!(
                "Invalid Namespace: a service in \"default\" has a name that begins with \"{namespace}/\": rename it first"
            )),
        }
    }

    fn first_instance_in(&self, namespace: &str) -> Option<&Service> {
        if namespace == namespace::DEFAULT {
            return None;
        }
        let from = (ServiceName::new(namespace, "\0"), NodeName::default(), ServiceId::default());
        let (_, node, id) =
            self.derived.by_name.range(from..).next().filter(|(name, ..)| name.namespace() == namespace)?;
        Some(&self.services.get(&(node.clone(), id.clone()))?.value)
    }
}

impl StateView<'_> {
    /// The wildcard for the callers that proxies know of. In an upgraded cluster, it is `*` until a namespace is used, so
    /// that the upgrade changes no listener.
    #[must_use]
    pub fn any_caller(&self) -> ServiceName {
        self.note(Topic::Intentions(WILDCARD.into()));
        let state = self.state();
        if state.uses_namespaces || !state.may_have(Legacy::NamesWithoutNamespaces) { ALL } else { WILDCARD }.into()
    }
}
