//! The calls that a dry run judges: those of the last hour, declared upstreams, and what intentions allow to peers.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use weft_mesh::Mesh;
use weft_mesh::calls::{self, Rulings};
use weft_model::catalog::ServiceKind;
use weft_model::intention::Action;
use weft_model::{Datacenter, ServiceName};
use weft_ordered::CollectOrdered as _;
use weft_state::StateView;

use crate::call::Call;
use crate::error::ApiError;
use crate::members::ask;
use crate::v1::edges;
use crate::wire::impact::{CallEnd, Impact, KnownCall, KnownCalls, StoppedCall};
use crate::wire::rfc3339;

impl KnownCalls {
    /// The calls that begin in this datacenter or at its peers.
    pub(super) async fn here(call: &Call) -> Result<Self, ApiError> {
        let query = edges::query(call, edges::WINDOW_MAX)?;
        let summary = call.host.server()?.edges.summary(query.clone()).await;
        let (state, mesh) = (call.host.store.current(), &*call.host.mesh);
        let (view, own) = (StateView::new(&state), &mesh.scope().datacenter);
        let gateways = view.instances_of(ServiceKind::MeshGateway);
        let mut all: BTreeMap<_, _> = declared(mesh, &view).into_iter().map(|ends| (ends, None)).collect_ordered();
        for edge in summary.edges {
            // A mesh gateway forwards the calls of others.
            if edge.last_call.is_some() && gateways.iter().all(|gateway| gateway.service.value.name != edge.from) {
                all.insert(ends(own, edge.from, (edge.to, edge.datacenter, edge.peer)), edge.last_call.map(rfc3339));
            }
        }
        let mut rulings = Rulings::new(mesh, &view);
        let calls = all.into_iter().map(|((from, to), last_call)| KnownCall { from, to, last_call });
        let calls = calls.filter(|one| one.ends().any(|end| end.peer.is_empty() && query.may_read(&end.service)));
        let calls = calls.filter(|one| {
            one.has_peer() || rulings.of(&one.from.service, &one.to.service).action != Some(Action::Deny)
        });
        let silent = summary
            .servers
            .unreported
            .iter()
            .map(|name| format!("the server {name} of {own} has not reported its calls"));
        let hidden = query.readable.as_ref().map(|_| format!("the token may not read all services of {own}"));
        let omitted = (summary.omitted > 0).then(|| format!("{own} has {} more edges than it lists", summary.omitted));
        Ok(Self { calls: calls.collect(), not_known: silent.chain(hidden).chain(omitted).collect() })
    }

    /// The calls of all datacenters of the federation that answer.
    pub(crate) async fn everywhere(call: &Call) -> Result<Self, ApiError> {
        let (mut all, members) = (Self::here(call).await?, call.host.store.current().other_members());
        let answers = join_all(members.iter().map(|name| ask::<Self>(call, name, "/v1/weft/impact/calls"))).await;
        for (name, answer) in members.iter().zip(answers) {
            let missing = |why| vec![format!("{name} has not told the calls that begin there: {why}")];
            let theirs = answer.unwrap_or_else(|why| Self { calls: Vec::new(), not_known: missing(why) });
            all.calls.extend(theirs.calls);
            all.not_known.extend(theirs.not_known);
        }
        Ok(all)
    }

    /// The impact of an operation. `stops` returns why a call would stop.
    pub(super) fn judge(self, notes: Vec<String>, mut stops: impl FnMut(&KnownCall) -> Option<String>) -> Impact {
        let known = self.calls.len();
        let stopped = self.calls.into_iter().filter_map(|call| Some(StoppedCall { reason: stops(&call)?, call }));
        Impact { known, stopped: stopped.collect(), not_known: self.not_known, notes }
    }
}

impl KnownCall {
    pub(super) fn ends(&self) -> impl Iterator<Item = &CallEnd> {
        [&self.from, &self.to].into_iter()
    }

    pub(super) fn has_peer(&self) -> bool {
        self.ends().any(|end| !end.peer.is_empty())
    }
}

/// The ends of the calls of upstreams and gateways, and of those that peers may make.
pub(super) fn declared(mesh: &Mesh, view: &StateView<'_>) -> BTreeSet<(CallEnd, CallEnd)> {
    let own = &mesh.scope().datacenter;
    let upstreams = calls::declared(mesh, view).into_iter().filter(|one| one.is_upstream);
    let upstreams = upstreams.map(|one| ends(own, one.from, (one.to, one.datacenter, one.peer)));
    let of_peers = calls::of_peers(mesh, view).into_iter().map(|(peer, from, to)| {
        let (to, from) = ends(own, to, (from, Datacenter::default(), peer));
        (from, to)
    });
    upstreams.chain(of_peers).collect_ordered()
}

/// A service of this datacenter, and one anywhere.
fn ends(
    own: &Datacenter,
    here: ServiceName,
    (service, datacenter, peer): (ServiceName, Datacenter, String),
) -> (CallEnd, CallEnd) {
    let datacenter = if datacenter.is_empty() || !peer.is_empty() { own.clone() } else { datacenter };
    (CallEnd { service: here, datacenter: own.clone(), peer: String::new() }, CallEnd { service, datacenter, peer })
}
