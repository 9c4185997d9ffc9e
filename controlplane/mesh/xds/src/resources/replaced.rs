//! Which connections Envoy closes when it gets other resources.

use weft_mesh::names::DENIED_CHAIN;
use weft_mesh::plan::{GatewayPart, ListenerForm, plan};
use weft_mesh::{Part, ProxyId};
use weft_proto::Decode as _;
use weft_proto::envoy::listener::{FilterChain, Listener};
use weft_proto::message;
use weft_state::{State, StateView};

use super::SharedResources;
use crate::set::{ResourceSet, ResourceType};

/// The listeners of an Envoy that this version of weft has started, without the clusters and routes of its upstreams, which
/// can be thousands.
#[must_use]
pub fn listeners(shared: &SharedResources, state: &State, proxy: &ProxyId) -> ResourceSet {
    let has_none = |part: &Part| {
        matches!(part, Part::Cluster(_) | Part::Aggregate(_) | Part::Endpoints(_) | Part::Routes(_) | Part::Hop(_))
            || matches!(part, Part::Gateway(part) if matches!(**part, GatewayPart::Routes(_)))
    };
    let plan = plan(shared.mesh(), &StateView::untracked(state), proxy, ListenerForm::LATEST);
    let mut set = ResourceSet::default();
    for part in plan.into_iter().flat_map(|plan| plan.parts).filter(|part| !has_none(part.inner())) {
        set.extend(shared.part(state, &shared.intern(part)).value.resources.iter().cloned());
    }
    set
}

/// The listeners that Envoy replaces or removes. If only some filter chains of a listener change, the connections of the
/// others stay open, and the result names the chains.
#[must_use]
pub fn replaced_listeners(before: &ResourceSet, after: &ResourceSet) -> Vec<String> {
    let mut replaced = Vec::new();
    for name in before.changed(after, ResourceType::Listener) {
        let listener_in = |set: &ResourceSet| Listener::from_slice(set.get(ResourceType::Listener, name)?.body()).ok();
        let Some((old, chains)) = listener_in(before).map(split) else { continue };
        // A change outside the filter chains replaces the whole listener.
        let kept = match listener_in(after).map(split) {
            Some((new, new_chains)) if new == old => new_chains,
            _ => Vec::new(),
        };

        let gone: Vec<_> = chains.iter().filter(|chain| !kept.contains(chain)).collect();
        if gone.is_empty() {
            continue;
        }
        if gone.len() == chains.len() {
            replaced.push(name.to_string());
        } else {
            replaced.extend(gone.into_iter().map(|chain| format!("{name} ({})", label(chain))));
        }
    }
    replaced
}

/// The settings of a listener itself, and its filter chains that can have working connections.
fn split(mut listener: Listener) -> (Listener, Vec<FilterChain>) {
    let chains = std::mem::take(&mut listener.filter_chains).into_iter().chain(listener.default_filter_chain.take());
    let chains = chains.filter(|chain| !chain.filters.is_empty() && !chain.name.starts_with(DENIED_CHAIN)).collect();
    // Envoy's comparison does not notice the empty message of the balancer.
    (message!(Listener { filter_chain_matcher: None, connection_balance_config: None, ..listener }), chains)
}

fn label(chain: &FilterChain) -> &str {
    let matched = chain
        .filter_chain_match
        .iter()
        .flat_map(|criteria| criteria.server_names.iter().chain([&criteria.transport_protocol]));
    matched.chain([&chain.name]).find(|text| !text.is_empty()).map_or("other connections", String::as_str)
}
