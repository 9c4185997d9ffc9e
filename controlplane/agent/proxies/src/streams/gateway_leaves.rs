//! The leaves that a gateway needs besides its own. A terminating gateway gets the leaf of a linked service only while
//! its token has `service:write` for that service; it goes on serving the other services.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::select_all;
use weft_mesh::Notice;
use weft_mesh::plan::LeafRequest;
use weft_model::ServiceName;
use weft_model::acl::{AccessLevel, NamedResource, Permission};
use weft_model::secret::Secret;
use weft_state::State;
use weft_xds::resources::{ProxyCompiler, Update};

use super::Shared;
use super::held_leaves::HeldLeaves;
use crate::authority::LeafWatch;

/// The further leaves of one xDS stream. Empty for a sidecar.
#[derive(Default)]
pub(super) struct GatewayLeaves {
    /// The service of the gateway when the watches began.
    service: ServiceName,
    watched: BTreeMap<LeafRequest, WatchedLeaf>,
    /// Why the gateway does not get the leaves of some linked services.
    refused: BTreeMap<ServiceName, String>,
    pub(super) held: HeldLeaves,
}

struct WatchedLeaf {
    watch: LeafWatch,
    /// The index of the leaf that the compiler has. Leaves have indexes above 0.
    compiled_index: u64,
}

impl WatchedLeaf {
    fn new(watch: LeafWatch) -> Self {
        Self { watch, compiled_index: 0 }
    }
}

impl GatewayLeaves {
    /// Watches the leaves that the plan asks for and the token permits, and passes new ones to the compiler.
    pub(super) fn update(
        &mut self,
        shared: &Shared,
        state: &State,
        token: &Secret,
        compiler: &mut ProxyCompiler,
    ) -> Update {
        let requests = compiler.leaf_requests();
        let Some(gateway) = compiler.service() else { return Update::default() };
        if requests.is_empty() && self.watched.is_empty() && self.refused.is_empty() {
            return Update::default();
        }

        // A gateway that is now registered as another service needs new leaves.
        if self.service != *gateway {
            *self = Self { service: gateway.clone(), held: self.held.clone(), ..Self::default() };
        }

        self.watch_requested(shared, state, token, requests);
        self.pass_new_leaves(compiler);
        let refused: BTreeSet<_> = self.refused.keys().cloned().collect();
        compiler.settle_leaves(state, refused)
    }

    /// Starts and stops watches on a gateway's additional leaf certificates, so that `watched` matches `requests`. A
    /// linked service is one behind a terminating gateway. If the token lacks `service:write` for it, or its watch
    /// cannot start, it goes into `refused` with the reason.
    fn watch_requested(
        &mut self,
        shared: &Shared,
        state: &State,
        token: &Secret,
        requests: impl IntoIterator<Item = LeafRequest>,
    ) {
        let has_acls = shared.acl.enabled();
        let bearer = if has_acls { shared.acl.bearer(token, state).ok() } else { None };
        let may_write = |service: &ServiceName| {
            let need = Permission::Named(NamedResource::Service, service.to_string(), AccessLevel::Write);
            !has_acls || bearer.as_ref().is_some_and(|bearer| bearer.authorizer.allows(&need))
        };

        let mut previous = std::mem::take(&mut self.watched);
        self.refused.clear();
        for request in requests {
            let existing = previous.remove(&request);
            // The permission is checked for an existing watch too, because the token may have lost it.
            if let LeafRequest::Linked(service) = &request
                && !may_write(service)
            {
                self.refused.insert(service.clone(), format!("the gateway's token lacks service:write for {service}"));
                continue;
            }
            if let Some(existing) = existing {
                self.watched.insert(request, existing);
                continue;
            }

            let token = shared.acl.or_default(token);
            let watch = match &request {
                LeafRequest::Hosts(hosts) => {
                    shared.authority.watch_with_hosts(self.service.clone(), &token, hosts.clone())
                }
                LeafRequest::Linked(service) => match shared.authority.watch(service.clone(), &token) {
                    Ok(watch) => watch,
                    Err(error) => {
                        self.refused.insert(service.clone(), error.to_string());
                        continue;
                    }
                },
            };
            self.watched.insert(request, WatchedLeaf::new(watch));
        }
    }

    /// Gives the compiler the leaves that it does not have yet, and records the validity of all leaves for the ledger.
    fn pass_new_leaves(&mut self, compiler: &mut ProxyCompiler) {
        let mut validities = Vec::new();
        for (request, leaf) in &mut self.watched {
            let Some(issued) = leaf.watch.current() else { continue };
            validities.push((issued.leaf.valid_after..issued.leaf.valid_before, issued.leaf.root_id.clone()));
            if leaf.compiled_index != issued.index {
                leaf.compiled_index = issued.index;
                compiler.set_requested_leaf(request, &issued.leaf);
            }
        }
        self.held.set(validities);
    }

    /// Waits until a leaf has changed since the last update.
    pub(super) async fn changed(&mut self) {
        if self.watched.is_empty() {
            return std::future::pending().await;
        }
        drop(select_all(self.watched.values_mut().map(|leaf| Box::pin(leaf.watch.changed()))).await);
    }

    /// A notice for each linked service whose leaf the gateway does not get.
    pub(super) fn notices(&self, gateway: &str) -> impl Iterator<Item = Notice> {
        self.refused.iter().map(move |(service, why)| {
            Notice::new(
                format!("service {service} of {gateway}"),
                format!("{why}; the gateway refuses calls to the service"),
            )
        })
    }
}
