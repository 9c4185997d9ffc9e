//! Listeners that several upstreams share: the name that a TLS client asks for selects the upstream. The proxy passes the
//! TLS of the application through.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_model::catalog::Upstream;
use weft_state::StateView;

use super::{ListenerForm, Listeners, Outbound, Part, Plan, outbound};
use crate::Mesh;
use crate::address::Bind;

/// A listener that passes TLS connections on by their server names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerNameListener {
    pub bind: Bind,
    pub form: ListenerForm,
    /// For the name of each upstream: the server names (SNI) that select it, and the upstream's filters and cluster.
    pub upstreams: BTreeMap<String, (BTreeSet<String>, Arc<Outbound>)>,
}

/// Adds an upstream with `server_names` to the listener at its address. `upstream` is the effective configuration.
pub(super) fn add(
    plan: &mut Plan,
    used: &mut outbound::Used,
    mesh: &Mesh,
    view: &StateView<'_>,
    about: &str,
    listeners: &Listeners,
    upstream: &Upstream,
) -> Result<Vec<Part>, String> {
    let bind = outbound::bind(upstream)?;
    let (outbound, parts) = outbound::prepare(plan, mesh, view, about, listeners, upstream, bind.clone())?;
    if outbound.protocol.is_http() {
        return Err("server_names needs a service with the protocol tcp".to_owned());
    }

    // Parts cannot change in place, so take the listener out of the plan, and put it back in any case.
    let mut listener = take_listener(plan, used, bind, listeners.form)?;
    let names = upstream.server_names();
    let mut taken_names = listener.upstreams.values().flat_map(|(names, _)| names);
    let clash = taken_names.find(|name| names.contains(name.as_str())).cloned();
    if clash.is_none() {
        Arc::make_mut(&mut listener).upstreams.insert(outbound.name.clone(), (names, Arc::new(outbound)));
    }
    plan.parts.insert(Part::ServerNames(listener));

    if let Some(name) = clash {
        return Err(format!("another upstream has the server name {name}"));
    }
    Ok(parts)
}

/// Removes the listener at this address from the plan, or creates an empty one if the address is free.
fn take_listener(
    plan: &mut Plan,
    used: &mut outbound::Used,
    bind: Bind,
    form: ListenerForm,
) -> Result<Arc<ServerNameListener>, String> {
    // In the order of parts, a listener directly follows an empty one with the same address.
    let empty = Arc::new(ServerNameListener { bind, form, upstreams: BTreeMap::new() });
    let start = Part::ServerNames(Arc::clone(&empty));
    let next = plan.parts.range(&start..).next();
    let is_known = matches!(next, Some(Part::ServerNames(known)) if known.bind == empty.bind);
    if is_known && let Some(Part::ServerNames(known)) = plan.parts.extract_if(start.., |_| true).next() {
        return Ok(known);
    }

    used.check_bind(plan, &empty.bind)?;
    Ok(empty)
}
