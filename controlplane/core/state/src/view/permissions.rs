//! The ACL permissions that a write to the catalog needs, for the REST API, for agents and for transactions alike.

use weft_model::acl::{AccessLevel, GlobalResource, NamedResource, Permission};
use weft_model::catalog::{Node, PERMISSIVE_META, Service, ServiceKind};
use weft_model::command::Target;
use weft_model::health::Check;
use weft_model::registration::Registration;
use weft_model::txn::CatalogVerb;
use weft_model::{CheckId, Command, NodeName, ServiceId, ServiceName, Topic, TxnOp};

use super::StateView;

/// The permission to give a mesh gateway a new name. Every mesh gateway gets calls for all services. Gateways of the other
/// kinds get only what the config entry with their name gives them, and that entry needs the same permission.
pub const NEW_MESH_GATEWAY: Permission = Permission::Global(GlobalResource::Mesh, AccessLevel::Write);

/// The ACL permissions that the writer of a command to the catalog needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CatalogPermissions {
    /// ACL permissions of which the writer needs all.
    pub required: Vec<Permission>,
    /// An ACL permission that is enough on its own: a writer who has it needs none of the `required` ones.
    pub sufficient: Option<Permission>,
}

impl CatalogPermissions {
    /// Requires all of these permissions.
    pub fn all(required: impl IntoIterator<Item = Permission>) -> Self {
        Self { required: required.into_iter().collect(), sufficient: None }
    }

    /// The first required ACL permission that the writer lacks.
    pub fn missing(&self, allows: impl Fn(&Permission) -> bool) -> Option<&Permission> {
        if self.sufficient.as_ref().is_some_and(&allows) {
            return None;
        }
        self.required.iter().find(|permission| !allows(permission))
    }
}

impl StateView<'_> {
    /// The ACL permissions for a registration, a deregistration, the result of a health check, or network coordinates;
    /// `None` for commands that do not write to the catalog.
    #[must_use]
    pub fn catalog_permissions(&self, command: &Command) -> Option<CatalogPermissions> {
        if let Command::Register(registration) = command {
            Some(CatalogPermissions::all(self.to_register(registration)))
        } else if let Command::Deregister { node, target } = command {
            let of_object = match target {
                Target::Node => None,
                Target::Service(id) => self.instance_permission(node, id),
                Target::Check(id) => self.stored_check_permission(node, id),
            };
            Some(self.to_deregister(node, of_object))
        } else if let Command::UpdateCheck { node, check, .. } = command {
            // Updating a health check that does not exist changes nothing, so it needs no permission.
            Some(CatalogPermissions::all(self.stored_check_permission(node, check)))
        } else if let Command::CoordinatesUpdate(coordinates) = command {
            Some(CatalogPermissions::all(coordinates.iter().map(|coordinate| self.node_permission(&coordinate.node))))
        } else {
            None
        }
    }

    /// The ACL permissions for an operation of a transaction; none if it does not write to the catalog.
    #[must_use]
    pub fn operation_permissions(&self, op: &TxnOp) -> CatalogPermissions {
        use CatalogVerb::{Cas, Delete, DeleteCas, Get, Set};

        match op {
            TxnOp::Node { verb: Set | Cas { .. }, node } => {
                CatalogPermissions::all(self.to_set_node(node).into_iter().chain(self.rename_permission(node)))
            }
            TxnOp::Service { verb: Set | Cas { .. }, node, service } => {
                CatalogPermissions::all(self.to_set_service(node, service))
            }
            TxnOp::Check { verb: Set | Cas { .. }, check } => {
                CatalogPermissions::all(self.to_set_check(&check.node, check))
            }

            // A deletion is checked against the stored object, or against the given one if none is stored.
            // `to_deregister` also accepts `node:write` alone.
            TxnOp::Node { verb: Delete | DeleteCas { .. }, node } => self.to_deregister(&node.name, None),
            TxnOp::Service { verb: Delete | DeleteCas { .. }, node, service } => {
                let of_object = self
                    .instance_permission(node, &service.id)
                    .unwrap_or_else(|| service.permission(AccessLevel::Write));
                self.to_deregister(node, Some(of_object))
            }
            TxnOp::Check { verb: Delete | DeleteCas { .. }, check } => {
                let stored = self.stored_check_permission(&check.node, &check.id);
                let of_object = stored.unwrap_or_else(|| self.check_permission(&check.node, &check.service_id));
                self.to_deregister(&check.node, Some(of_object))
            }

            TxnOp::Node { verb: Get, .. }
            | TxnOp::Service { verb: Get, .. }
            | TxnOp::Check { verb: Get, .. }
            | TxnOp::Kv(_)
            | TxnOp::Config(_)
            | TxnOp::Invalid(_) => CatalogPermissions::default(),
        }
    }

    /// The ACL permissions that a catalog registration requires for its node, service instances and health checks.
    fn to_register(&self, registration: &Registration) -> Vec<Permission> {
        let node = &registration.node.name;
        let mut required = Vec::new();

        // A registration of a service does not need `node:write` if the node stays as it is.
        let is_same = |known: &Node| *known == registration.node && known.name.as_str() == node.as_str();
        if self.node(node).is_none_or(|known| !registration.skip_node_update && !is_same(&known.value)) {
            required.extend(self.to_set_node(&registration.node));
        }
        // Taking the ID of another node replaces that node, which needs `node:write` for its name.
        required.extend(self.rename_permission(&registration.node));

        for service in &registration.services {
            required.extend(self.to_set_service(node, &service.service));
        }

        // A check of an instance in this registration is covered by that instance's permission. Overwriting a stored
        // check with the same ID still needs the permission for that check.
        for check in &registration.checks {
            let mut ids = registration.services.iter().map(|service| &service.service.id);
            if !check.service_id.is_empty() && ids.any(|id| *id == check.service_id) {
                required.extend(self.stored_check_permission(node, &check.id));
            } else {
                required.extend(self.to_set_check(node, check));
            }
        }
        required
    }

    /// Writing a node can change the spelling of its name, so it needs the permissions for both spellings.
    fn to_set_node(&self, node: &Node) -> [Permission; 2] {
        [node_write(&node.name), self.node_permission(&node.name)]
    }

    /// The permissions to write an instance: for its service, for what it replaces, and for the traffic that it would
    /// receive.
    fn to_set_service(&self, node: &NodeName, service: &Service) -> Vec<Permission> {
        let mut required = vec![service.permission(AccessLevel::Write)];
        required.extend(self.instance_permission(node, &service.id));
        required.extend(self.state.names_taken_by(node, service).iter().map(service_write));

        match service.kind {
            // Callers of a service connect to every sidecar that names it.
            ServiceKind::ConnectProxy => {
                required.extend(service.proxy.iter().map(|proxy| service_write(&proxy.destination_service_name)));
                // The key takes the place of the consent in the `mesh` entry.
                if service.meta.contains_key(PERMISSIVE_META) {
                    required.push(Permission::Global(GlobalResource::Mesh, AccessLevel::Write));
                }
            }
            ServiceKind::MeshGateway if !self.is_mesh_gateway(&service.name) => required.push(NEW_MESH_GATEWAY),
            ServiceKind::Typical
            | ServiceKind::MeshGateway
            | ServiceKind::IngressGateway
            | ServiceKind::TerminatingGateway
            | ServiceKind::ApiGateway => {}
        }
        required
    }

    fn to_set_check(&self, node: &NodeName, check: &Check) -> Vec<Permission> {
        let of_object = self.check_permission(node, &check.service_id);
        std::iter::once(of_object).chain(self.stored_check_permission(node, &check.id)).collect()
    }

    /// The permissions to remove an object of a node, or else the node itself. `node:write` is enough for either.
    fn to_deregister(&self, node: &NodeName, of_object: Option<Permission>) -> CatalogPermissions {
        let of_node = self.node_permission(node);
        CatalogPermissions { required: vec![of_object.unwrap_or_else(|| of_node.clone())], sufficient: Some(of_node) }
    }

    /// Whether a mesh gateway with this name is registered, was until its agent left, or belongs to a machine.
    #[must_use]
    pub fn is_mesh_gateway(&self, name: &ServiceName) -> bool {
        self.note(Topic::Service(name.clone()));
        self.state.departed_gateways.contains(name)
            || self.instances(name).iter().any(|instance| instance.service.value.kind == ServiceKind::MeshGateway)
            || self
                .machines()
                .values()
                .any(|machine| machine.services.get(name.as_str()) == Some(&ServiceKind::MeshGateway))
    }

    /// The ACL permission to write a node. The catalog ignores the case of node names and ACL rules do not, so the
    /// permission has the spelling of the registered node.
    #[must_use]
    pub fn node_permission(&self, name: &NodeName) -> Permission {
        self.node(name).map_or_else(|| node_write(name), |known| node_write(&known.value.name))
    }

    /// A node that is registered with the ID of another node replaces it, which needs `node:write` for the former name.
    fn rename_permission(&self, node: &Node) -> Option<Permission> {
        self.note(Topic::Nodes);
        let holder = self.state.derived.node_ids.get(&node.id).filter(|holder| **holder != node.name)?;
        Some(self.node_permission(holder))
    }

    /// The ACL permission to write a registered service instance; `None` if it does not exist.
    fn instance_permission(&self, node: &NodeName, id: &ServiceId) -> Option<Permission> {
        Some(self.own_service(node, id)?.value.permission(AccessLevel::Write))
    }

    /// The ACL permission to write a health check of a service, or of the node if the service is not registered.
    fn check_permission(&self, node: &NodeName, service: &ServiceId) -> Permission {
        let service = if service.is_empty() { None } else { self.instance_permission(node, service) };
        service.unwrap_or_else(|| self.node_permission(node))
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

fn service_write(service: &ServiceName) -> Permission {
    Permission::Named(NamedResource::Service, service.as_str().to_owned(), AccessLevel::Write)
}
