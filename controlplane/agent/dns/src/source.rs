//! What DNS answers are computed from: the replicated state, information on how current it is, and the read
//! permissions.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use weft_model::acl::{AccessLevel, Authorizer, NamedResource, Permission};
use weft_model::secret::Secret;
use weft_state::{Instance, State, Store};

/// The replicated state from which a handler answers DNS requests, information on how current it is, and the read
/// permissions. Cheap to clone.
#[derive(Clone)]
pub struct Source {
    pub store: Arc<Store>,
    pub freshness: Arc<dyn Freshness>,
    pub access: Arc<dyn AccessControl>,
}

/// Tells how current this server's state is, and can wait until it is current.
pub trait Freshness: Send + Sync {
    /// The time since this server's last contact with a leader.
    fn since_leader_contact(&self) -> Duration;

    /// Waits until this server's state contains all writes that were committed before this call. Returns false if no
    /// leader confirms this.
    fn catch_up(&self) -> BoxFuture<'_, bool>;
}

/// Read permissions for DNS answers. DNS requests have no token, so the agent's DNS token applies to all of them, or
/// else its default token or the anonymous token.
pub trait AccessControl: Send + Sync {
    /// The read permissions according to the ACL tables of `state`; `None` if there are no restrictions.
    fn authorizer(&self, state: &State) -> Option<Arc<Authorizer>>;

    /// The token with these permissions, with which other datacenters are asked; empty: the anonymous token.
    fn token(&self) -> Secret;
}

/// Decides which nodes and services a DNS answer may contain.
#[derive(Clone, Copy)]
pub(crate) struct Readable<'a>(pub(crate) Option<&'a Authorizer>);

impl Readable<'_> {
    pub(crate) fn node(self, name: &str) -> bool {
        self.may(NamedResource::Node, name)
    }

    pub(crate) fn instance(self, instance: &Instance) -> bool {
        self.node(instance.node.value.name.as_str())
            && self.0.is_none_or(|authorizer| authorizer.allows(&instance.service.value.permission(AccessLevel::Read)))
    }

    pub(crate) fn service(self, name: &str) -> bool {
        self.may(NamedResource::Service, name)
    }

    /// Whether the token could run the proxy of a service.
    pub(crate) fn has_identity(self, service: &str) -> bool {
        let write = Permission::Named(NamedResource::Service, service.to_owned(), AccessLevel::Write);
        self.0.is_none_or(|authorizer| authorizer.allows(&write))
    }

    /// Whether the answer may contain what was imported from cluster peers.
    pub(crate) fn imported(self) -> bool {
        self.0.is_none_or(Authorizer::reads_imported)
    }

    fn may(self, resource: NamedResource, name: &str) -> bool {
        self.0.is_none_or(|authorizer| {
            authorizer.allows(&Permission::Named(resource, name.to_owned(), AccessLevel::Read))
        })
    }
}
