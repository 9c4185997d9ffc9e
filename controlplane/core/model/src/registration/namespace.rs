//! Puts instances and checks into a namespace. Their names and IDs get its prefix, so that equal ones of two namespaces can
//! be on one node.

use super::ServiceDefinition;
use crate::acl::{AccessLevel, NamedResource, Permission};
use crate::catalog::{DestinationType, Proxy, Service};
use crate::config_entry::namespaces::qualify_extension;
use crate::faults::Faults;
use crate::health::Check;
use crate::names::namespace::{self, join};

impl ServiceDefinition {
    /// The namespace of the service. A service with a sidecar may also have it in its name.
    pub(super) fn own_namespace(&self) -> &str {
        let has_sidecar = self.connect.as_ref().is_some_and(|connect| connect.sidecar_service.is_some());
        if self.namespace.is_empty() && has_sidecar { self.name.namespace() } else { &self.namespace }
    }

    /// Removes the namespace from the name and the ID, and returns it.
    pub(super) fn take_namespace(&mut self, faults: &mut Faults) -> String {
        let own = self.own_namespace().to_owned();
        if let Err(reason) = namespace::check(&own) {
            faults.say_at("namespace", format!("Invalid Namespace: {reason}"));
            return String::new();
        }

        let sidecar = self.connect.as_ref().and_then(|connect| connect.sidecar_service.as_ref());
        if sidecar
            .is_some_and(|sidecar| !sidecar.namespace.is_empty() && join(&sidecar.namespace, "*") != join(&own, "*"))
        {
            faults.list("A SidecarService must be in the Namespace of its service");
        }

        if !namespace::is_default(&own) {
            let local = |text: &str| namespace::split(&join(&own, text)).1.to_owned();
            self.name = local(self.name.as_str()).into();
            self.id = local(&self.id);
        }
        own
    }
}

impl Service {
    /// Gives the instance, which was written for a namespace, its full name and IDs. Its proxy must have been moved.
    pub fn move_to(&mut self, namespace: &str, faults: &mut Faults) {
        if namespace::is_default(namespace) {
            return;
        }
        namespace.clone_into(&mut self.namespace);
        self.name = join(namespace, self.name.as_str()).into();
        for id in std::iter::once(&mut self.id).chain(&mut self.sidecar_of) {
            *id = join(namespace, id.as_str()).into();
        }

        let mut names = std::iter::once(&self.name).chain(self.mesh_destination()).map(|name| name.local());
        if let Some(name) = names.find(|name| name.contains(['/', '*'])) {
            faults
                .say_at("name", format!("Invalid service name {name:?}: in a Namespace, it cannot contain '/' or '*'"));
        }
    }

    /// Whether the instance is in `default`, although its name begins like that of another namespace.
    #[must_use]
    pub fn has_literal_name(&self) -> bool {
        self.namespace.is_empty() && !self.name.is_in_default()
    }

    /// The permission to read or write the instance.
    #[must_use]
    pub fn permission(&self, wanted: AccessLevel) -> Permission {
        if self.has_literal_name() {
            Permission::LiteralService(self.name.to_string(), wanted)
        } else {
            Permission::Named(NamedResource::Service, self.name.to_string(), wanted)
        }
    }
}

impl Proxy {
    /// Gives the proxy, which was written for a namespace, the full names of its service and its upstreams.
    pub fn move_to(&mut self, own: &str, faults: &mut Faults) {
        self.destination_service_name = join(own, self.destination_service_name.as_str()).into();
        self.destination_service_id = join(own, self.destination_service_id.as_str()).into();

        for upstream in
            self.upstreams.iter_mut().filter(|upstream| upstream.destination_type == DestinationType::Service)
        {
            let given = &mut upstream.destination_namespace;
            if let Err(reason) = namespace::check(given) {
                faults.list(format!("Invalid upstream DestinationNamespace: {reason}"));
            }
            let within = if given.is_empty() { own } else { given.as_str() };
            upstream.destination_name = namespace::qualify(within, upstream.destination_name.as_str()).into();
            // A client may send the stored upstream again.
            if upstream.destination_name.is_in_default() && !namespace::is_default(own) {
                namespace::DEFAULT.clone_into(given);
            }
        }

        for extension in &mut self.envoy_extensions {
            if let Err(reason) = qualify_extension(extension, own) {
                faults.list(format!("EnvoyExtensions.{reason}"));
            }
        }
    }
}

impl Check {
    /// Gives the check, which was written for a namespace, its full IDs. The checks of a node have no namespace.
    pub fn move_to(&mut self, namespace: &str) {
        if self.service_id.is_empty() {
            return;
        }
        self.id = join(namespace, self.id.as_str()).into();
        self.service_id = join(namespace, self.service_id.as_str()).into();
        if !self.definition.alias_service.is_empty() {
            self.definition.alias_service = join(namespace, self.definition.alias_service.as_str()).into();
        }
    }
}
