//! The ACL permissions that a write to the catalog needs, for the REST API, for agents and for transactions alike.

use weft_model::acl::{AccessLevel, NamedResource, Permission};
use weft_model::catalog::{Node, Service, ServiceKind};
use weft_model::command::Target;
use weft_model::registration::Registration;
use weft_model::{CheckId, Command, NodeName, ServiceId};

use super::StateView;

/// The ACL permissions that the writer of a command to the catalog needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CatalogPermissions {
    /// ACL permissions of which the writer needs all.
    pub required: Vec<Permission>,
    /// An ACL permission that is enough on its own: a writer who has it needs none of the `required` ones.
    pub sufficient: Option<Permission>,
}

impl CatalogPermissions {
    /// The first required ACL permission that the writer lacks.
    pub fn missing(&self, allows: impl Fn(&Permission) -> bool) -> Option<&Permission> {
        if self.sufficient.as_ref().is_some_and(&allows) {
            return None;
        }
        self.required.iter().find(|permission| !allows(permission))
    }
}

/// The permission for the service of a sidecar. Callers of that service connect to every sidecar that names it.
#[must_use]
pub fn destination_permission(service: &Service) -> Option<Permission> {
    let proxy = service.proxy.as_ref().filter(|_| service.kind == ServiceKind::ConnectProxy)?;
    Some(service_write(proxy.destination_service_name.as_str()))
}

impl StateView<'_> {
    /// The ACL permissions for a registration, a deregistration, the result of a health check, or network coordinates;
    /// `None` for commands that do not write to the catalog.
    #[must_use]
    pub fn catalog_permissions(&self, command: &Command) -> Option<CatalogPermissions> {
        let required = |required| CatalogPermissions { required, sufficient: None };
        if let Command::Register(registration) = command {
            Some(required(self.registration_permissions(registration)))
        } else if let Command::Deregister { node, target } = command {
            Some(self.deregistration_permissions(node, target))
        } else if let Command::UpdateCheck { node, check, .. } = command {
            // Updating a health check that does not exist changes nothing, so it needs no permission.
            Some(required(self.stored_check_permission(node, check).into_iter().collect()))
        } else if let Command::CoordinatesUpdate(coordinates) = command {
            Some(required(coordinates.iter().map(|coordinate| node_write(&coordinate.node)).collect()))
        } else {
            None
        }
    }

    fn registration_permissions(&self, registration: &Registration) -> Vec<Permission> {
        let node = &registration.node.name;
        let mut required = Vec::new();
        // A registration of a service does not need `node:write` if the node stays as it is.
        let is_unchanged = |known: &Node| registration.skip_node_update || *known == registration.node;
        if self.node(node).is_none_or(|known| !is_unchanged(&known.value)) {
            required.push(node_write(node));
        }
        for service in &registration.services {
            required.push(service_write(service.service.name.as_str()));
            required.extend(self.instance_permission(node, &service.service.id));
            required.extend(destination_permission(&service.service));
        }
        for check in &registration.checks {
            let is_new = registration.services.iter().any(|service| service.service.id == check.service_id);
            if !is_new {
                required.push(self.check_permission(node, &check.service_id));
            }
            required.extend(self.stored_check_permission(node, &check.id));
        }
        required
    }

    /// The ACL permissions for a deregistration. `node:write` allows to deregister anything from the node.
    fn deregistration_permissions(&self, node: &NodeName, target: &Target) -> CatalogPermissions {
        let own = match target {
            Target::Node => None,
            Target::Service(id) => self.instance_permission(node, id),
            Target::Check(id) => self.stored_check_permission(node, id),
        };
        let required = vec![own.unwrap_or_else(|| node_write(node))];
        CatalogPermissions { required, sufficient: Some(node_write(node)) }
    }

    /// A node that is registered with the ID of another node replaces it, which needs `node:write` for the former name.
    #[must_use]
    pub fn rename_permission(&self, node: &Node) -> Option<Permission> {
        if node.id.is_empty() {
            return None;
        }
        let is_former = |known: &Node| known.id == node.id && known.name != node.name;
        Some(node_write(&self.nodes().iter().find(|known| is_former(&known.value))?.value.name))
    }

    /// The ACL permission to write a registered service instance; `None` if it does not exist.
    #[must_use]
    pub fn instance_permission(&self, node: &NodeName, id: &ServiceId) -> Option<Permission> {
        Some(service_write(self.own_service(node, id)?.value.name.as_str()))
    }

    /// The ACL permission to write a health check of a service, or of the node if the service is not registered.
    #[must_use]
    pub fn check_permission(&self, node: &NodeName, service: &ServiceId) -> Permission {
        let service = if service.is_empty() { None } else { self.instance_permission(node, service) };
        service.unwrap_or_else(|| node_write(node))
    }

    /// The ACL permission to write a registered health check; `None` if it does not exist.
    #[must_use]
    pub fn stored_check_permission(&self, node: &NodeName, id: &CheckId) -> Option<Permission> {
        Some(self.check_permission(node, &self.check(node, id)?.value.service_id))
    }
}

fn node_write(node: &NodeName) -> Permission {
    Permission::Named(NamedResource::Node, node.as_str().to_owned(), AccessLevel::Write)
}

fn service_write(service: &str) -> Permission {
    Permission::Named(NamedResource::Service, service.to_owned(), AccessLevel::Write)
}
