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
    /// The watch of each leaf, and the index of the leaf that the compiler has.
    watched: BTreeMap<LeafRequest, (LeafWatch, u64)>,
    /// Why the gateway does not get the leaves of some linked services.
    refused: BTreeMap<ServiceName, String>,
    pub(super) held: HeldLeaves,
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
        let (requests, Some(own)) = (compiler.leaf_requests(), compiler.service().cloned()) else {
            return Update::default();
        };
        if requests.is_empty() && self.watched.is_empty() && self.refused.is_empty() {
            return Update::default();
        }
        if self.service != own {
            *self = Self { service: own.clone(), held: self.held.clone(), ..Self::default() };
        }
        let bearer = shared.acl.enabled().then(|| shared.acl.bearer(token, state).ok());
        let permit = |service: &ServiceName| {
            let need = Permission::Named(NamedResource::Service, service.to_string(), AccessLevel::Write);
            match &bearer {
                None => Ok(()),
                Some(Some(bearer)) if bearer.authorizer.allows(&need) => Ok(()),
                Some(_) => Err(format!("the gateway's token lacks service:write for {service}")),
            }
        };
        let mut former = std::mem::take(&mut self.watched);
        self.refused.clear();
        for request in requests {
            let known = former.remove(&request);
            let watch = match &request {
                LeafRequest::Hosts(hosts) => known.unwrap_or_else(|| {
                    (shared.authority.watch_with_hosts(own.clone(), &shared.acl.or_default(token), hosts.clone()), 0)
                }),
                LeafRequest::Linked(service) => {
                    let new = || {
                        shared
                            .authority
                            .watch(service.clone(), &shared.acl.or_default(token))
                            .map(|watch| (watch, 0))
                            .map_err(|why| why.to_string())
                    };
                    match permit(service).and_then(|()| known.map_or_else(new, Ok)) {
                        Ok(watch) => watch,
                        Err(why) => {
                            self.refused.insert(service.clone(), why);
                            continue;
                        }
                    }
                }
            };
            self.watched.insert(request, watch);
        }
        let mut validities = Vec::new();
        for (request, (watch, index)) in &mut self.watched {
            let Some(issued) = watch.current() else { continue };
            validities.push((issued.leaf.valid_after..issued.leaf.valid_before, issued.leaf.root_id.clone()));
            if std::mem::replace(index, issued.index) != issued.index {
                compiler.set_requested_leaf(request, &issued.leaf);
            }
        }
        self.held.set(validities);
        compiler.settle_leaves(state, self.refused.keys().cloned().collect::<BTreeSet<_>>())
    }

    /// Waits until a leaf has changed since the last update.
    pub(super) async fn changed(&mut self) {
        if self.watched.is_empty() {
            return std::future::pending().await;
        }
        drop(select_all(self.watched.values_mut().map(|(watch, _)| Box::pin(watch.changed()))).await);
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
