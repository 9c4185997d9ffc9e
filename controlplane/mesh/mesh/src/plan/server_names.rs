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
    let known = plan.parts.iter().find_map(|part| {
        let Part::ServerNames(known) = part else { return None };
        (known.bind == bind).then(|| Arc::clone(known))
    });
    if known.is_none() {
        plan.check_bind(&bind)?;
    }
    let mut listener = known.as_deref().cloned().unwrap_or_else(|| ServerNameListener {
        bind,
        form: listeners.form,
        upstreams: BTreeMap::new(),
    });
    let names = upstream.server_names();
    let of_others = listener.upstreams.values().flat_map(|(names, _)| names);
    if let Some(name) = of_others.into_iter().find(|name| names.contains(name.as_str())) {
        return Err(format!("another upstream has the server name {name}"));
    }
    listener.upstreams.insert(outbound.name.clone(), (names, Arc::new(outbound)));
    if let Some(known) = known {
        plan.parts.remove(&Part::ServerNames(known));
    }
    plan.parts.insert(Part::ServerNames(Arc::new(listener)));
    Ok(parts)
}
