//! The first hop of a call: from the application to its own proxy.

use std::net::{Ipv4Addr, SocketAddr};

use weft_mesh::address::Bind;
use weft_mesh::plan::{ConnectionFilter, Outbound};
use weft_mesh::{Part, Plan, ProxyId, mesh_gateways};
use weft_model::Datacenter;
use weft_model::discovery_chain::Target;
use weft_model::registration::transparent::MachineFault;
use weft_state::StateView;

use super::report::Problem;

/// How the calls to one target get into the caller's proxy. Empty for a gateway.
#[derive(Clone, Default)]
pub struct Entrance {
    pub listeners: Vec<SocketAddr>,
    /// Whether nftables rules have to take the calls there.
    pub is_redirected: bool,
    /// The address that an application then dials for the name of the target.
    pub virtual_ip: Option<Ipv4Addr>,
    /// What is wrong even if all probes succeed.
    pub problem: Option<Problem>,
}

impl Entrance {
    pub(super) fn of(view: &StateView<'_>, plan: &Plan, target: &Target, local: &Datacenter) -> Self {
        let tables = tables_with(plan, target);
        let mut declared = Vec::new();
        let mut transparent = None;
        let mut problem = tls_problem(view).or_else(|| machine_problem(view, &plan.proxy));
        for part in &plan.parts {
            let mut is_on_the_way = part.cluster().is_some_and(|cluster| cluster.id.target == *target);
            if let Part::Outbound(outbound) = part.inner() {
                is_on_the_way = leads_to(&tables, outbound, target);
                declared.extend(is_on_the_way.then_some(&outbound.bind));
            } else if let Part::ServerNames(listener) = part.inner() {
                is_on_the_way = listener.upstreams.values().any(|(_, outbound)| leads_to(&tables, outbound, target));
                declared.extend(is_on_the_way.then_some(&listener.bind));
            } else if let Part::Transparent(listener) = part.inner() {
                transparent = Some(&listener.bind);
            }
            if is_on_the_way && problem.is_none() {
                problem = replacement(&plan.proxy, part);
            }
        }

        let transparent = if declared.is_empty() { transparent } else { None };
        let listeners = declared.into_iter().chain(transparent).filter_map(|bind| match bind {
            Bind::Tcp { ip, port } => Some(SocketAddr::new(*ip, *port)),
            Bind::Pipe { .. } => None,
        });
        let virtual_ip = virtual_ip(view, target, local);
        Self { listeners: listeners.collect(), is_redirected: transparent.is_some(), virtual_ip, problem }
    }
}

fn virtual_ip(view: &StateView<'_>, target: &Target, local: &Datacenter) -> Option<Ipv4Addr> {
    let Some(origin) = mesh_gateways::origin(target, local) else { return view.virtual_ip(&target.service) };
    view.imported_ips(&origin).find(|(service, _)| **service == target.service).map(|(_, ip)| ip)
}

/// The names of the route tables that have a target.
fn tables_with<'a>(plan: &'a Plan, target: &Target) -> Vec<&'a String> {
    let name = |part: &'a Part| {
        let Part::Routes(table) = part.inner() else { return None };
        table.routing.targets.contains_key(target).then_some(&table.name)
    };
    plan.parts.iter().filter_map(name).collect()
}

fn leads_to(tables: &[&String], outbound: &Outbound, target: &Target) -> bool {
    let mut clusters = outbound.cluster.iter().chain(outbound.split.iter().map(|(id, _)| id));
    tables.contains(&&outbound.name) || clusters.any(|id| id.target == *target)
}

/// Probes follow the plan, so they say nothing about a cluster or a listener that the user has replaced. Nor
/// do they reach a filter that judges connections.
pub(super) fn replacement(proxy: &ProxyId, part: &Part) -> Option<Problem> {
    let judges = |filters: &[ConnectionFilter]| {
        filters.iter().any(|filter| matches!(filter, ConnectionFilter::Authorizer(_) | ConnectionFilter::Wasm(_)))
    };
    if matches!(part.inner(), Part::Inbound(inbound) if judges(&inbound.connection_filters))
        || matches!(part.inner(), Part::Outbound(outbound) if judges(&outbound.connection_filters))
    {
        let message = format!("an extension of {proxy} judges each connection, and probes do not ask it");
        return Some(Problem::unknown(message, "Make a call, and run `weft troubleshoot`"));
    }

    let Part::Patched(patched) = part else { return None };
    patched.replacement.as_ref()?;
    let message = format!("{proxy} has a custom cluster or listener for this call, which probes do not follow");
    Some(Problem::unknown(message, "Make a call, and run `weft troubleshoot`"))
}

/// The handshake of a probe offers all versions and ciphers, unlike that of a call.
fn tls_problem(view: &StateView<'_>) -> Option<Problem> {
    let fault = weft_mesh::settings::settings(view).handshake_faults.pop()?;
    Some(Problem::failed(fault.to_string(), "Correct TLS in the `mesh` config entry"))
}

fn machine_problem(view: &StateView<'_>, caller: &ProxyId) -> Option<Problem> {
    let fault = MachineFault::of(&view.own_service(&caller.node, &caller.id)?.value)?;
    let message = format!("{caller}: {}", fault.description());
    let fix = "Run `weft transparent status` on its machine";
    match fault {
        MachineFault::Restored => None,
        MachineFault::NoIdentity => Some(Problem::failed(message, fix)),
        // A machine reports only one fault, which may hide that calls are not redirected.
        MachineFault::Missing
        | MachineFault::Bypassed
        | MachineFault::ProxyDown
        | MachineFault::Unverified
        | MachineFault::SourceLost
        | MachineFault::FirewallBypassed => Some(Problem::unknown(message, fix)),
    }
}
