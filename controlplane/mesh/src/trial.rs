//! Which services a trial of a candidate state concerns, and how it judges the calls to TCP services.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::config_entry::{Kind, Protocol};
use weft_model::intention::{Action, DefaultPolicy, Intention};
use weft_model::names::WILDCARD;
use weft_model::trial::{Trial, TrialService};
use weft_model::{ServiceName, Topic};
use weft_state::{State, StateView};

use crate::authz::{self, Terms};
use crate::explain::protocol_of_sidecars;

/// The services with instances in the mesh that enforce other intentions in `after` than in `before`.
///
/// # Errors
/// The candidate changes something else that decides about calls, and that sidecars cannot try beside their rules.
pub fn services(before: &State, after: &State) -> Result<BTreeMap<ServiceName, TrialService>, String> {
    let (before, after) = (StateView::new(before), StateView::new(after));
    let registered = before.registered_services();
    let names: BTreeSet<_> = registered.flat_map(|one| one.proxy_identity().into_iter().chain([&one.name])).collect();
    let mut services = BTreeMap::new();
    for name in names {
        let (was, intentions) = (enforced(&before, name), enforced(&after, name));
        if (was.is_empty() && intentions.is_empty()) || before.connect_instances(name).is_empty() {
            continue;
        }
        let is_http = protocol_of_sidecars(&before, name).is_http();
        if protocol_of_sidecars(&after, name).is_http() != is_http {
            return Err(format!("a trial cannot judge the change of protocol of {name}: apply that first"));
        }
        if is_http && !authz::jwt_providers(&intentions).is_subset(&authz::jwt_providers(&was)) {
            return Err(format!(
                "a trial cannot judge JWTs of a provider that the sidecars of {name} do not verify yet"
            ));
        }
        if was != intentions {
            services.insert(name.clone(), TrialService { intentions, is_http });
        }
    }
    Ok(services)
}

/// The intentions that a service enforces, without the fields that decide nothing.
fn enforced(view: &StateView<'_>, service: &ServiceName) -> Vec<Intention> {
    let bare = |one| Intention { description: String::new(), legacy: None, create_index: 0, modify_index: 0, ..one };
    view.intentions_to(service).into_iter().filter(Intention::is_enforced).map(bare).collect()
}

/// Whether the policy with which a trial compares its candidate has changed since the candidate was made.
#[must_use]
pub fn is_outdated(state: &State, trial: &Trial) -> bool {
    let of_service = |name: &ServiceName| {
        [Topic::Intentions(name.clone()), Topic::ConfigEntry(Kind::ServiceDefaults, name.to_string())]
    };
    let general = [Topic::Intentions(WILDCARD.into()), Topic::DefaultPolicy, Topic::ConfigKind(Kind::ProxyDefaults)];
    trial.services.keys().flat_map(of_service).chain(general).any(|topic| state.touched_at(&topic) > trial.based_on)
}

/// Whether the candidate allows the connections of a service of this mesh to a TCP service.
#[must_use]
pub fn would_connect(from: &ServiceName, to: &TrialService, default: DefaultPolicy) -> bool {
    let own: Vec<_> = to.intentions.iter().filter(|intention| intention.source_peer.is_empty()).cloned().collect();
    authz::decide(&own, Terms { default, protocol: Protocol::Tcp, guard_paths: true }, from, None) == Action::Allow
}
