//! Which hosts outside the mesh the transparent proxies of a service may call: the destinations that intentions allow,
//! and all others unless `Outside` is `deny`.

use std::collections::BTreeSet;

use weft_model::ServiceName;
use weft_model::catalog::{Service, ServiceKind};
use weft_model::config_entry::{ConfigEntry, Destination, Mesh, ServiceDefaults};
use weft_model::intention::DefaultPolicy;
use weft_names::outside::{Called, Pattern, Rule, Rules};
use weft_state::StateView;

use crate::call::{Basis, Caller, Guard};
use crate::gateway::hosts;
use crate::{Notice, authz, destinations, effective};

/// The number of services that a notice names.
const NAMED_MAX: usize = 5;

/// All destinations, by their services.
pub struct Destinations(Vec<(ServiceName, Destination)>);

/// What decides about a connection.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Ruling {
    pub is_allowed: bool,
    /// The service whose `Destination` has the host. Without one, `Outside` decides.
    pub destination: Option<ServiceName>,
}

impl Destinations {
    #[must_use]
    pub fn of(view: &StateView<'_>) -> Self {
        Self(destinations::all(view))
    }

    #[must_use]
    pub fn rules(&self, view: &StateView<'_>, default: DefaultPolicy, caller: &ServiceName) -> Rules {
        rules(&self.0, view, default, caller)
    }

    /// Whether Envoy refuses a connection whatever address its name has. It enforces only networks, and single addresses behind
    /// gateways.
    #[must_use]
    pub fn envoy_refuses(
        &self,
        view: &StateView<'_>,
        default: DefaultPolicy,
        caller: &ServiceName,
        called: Called<'_>,
    ) -> bool {
        let mut behind_gateways = self.0.iter().filter(|(_, to)| !to.direct).flat_map(|(_, to)| patterns(to));
        if behind_gateways
            .any(|(pattern, port)| port == called.port && !pattern.is_range() && pattern.closeness(called).is_some())
        {
            return false;
        }
        let rules = self.rules(view, default, caller).without_gateways();
        match called.address {
            Some(address) => !rules.allows_address(address, called.port),
            None => {
                (rules.denies_others || rules.denies_name(called.port))
                    && !rules.at(called.port).any(|rule| rule.is_allowed && !rule.pattern.is_name())
            }
        }
    }

    /// Decides about a connection as the built-in proxy does: by the best matching destination, or else by `Outside`.
    #[must_use]
    pub fn ruling(
        &self,
        view: &StateView<'_>,
        default: DefaultPolicy,
        caller: &ServiceName,
        called: Called<'_>,
    ) -> Ruling {
        // A single address behind a gateway wins, then the closest match, then a refusal.
        let mut best = None;
        for (name, destination) in &self.0 {
            for (pattern, _) in patterns(destination).filter(|(_, port)| *port == called.port) {
                let Some(closeness) = pattern.closeness(called) else { continue };
                let is_gateway_address = !destination.direct && !pattern.is_range();
                let is_reachable = destination.direct || view.is_linked(name) || !is_denied(view, caller);
                let is_refused = !(is_reachable && authz::check(view, caller, name, default));
                best = best.max(Some((is_gateway_address, closeness, is_refused, name)));
            }
        }

        match best {
            Some((_, _, is_refused, name)) => Ruling { is_allowed: !is_refused, destination: Some(name.clone()) },
            None => Ruling { is_allowed: !is_denied(view, caller), destination: None },
        }
    }
}

pub(crate) fn patterns(destination: &Destination) -> impl Iterator<Item = (Pattern, u16)> {
    destination.sockets().filter_map(|(address, port)| Some((address.parse().ok()?, port)))
}

/// The egress rules that a caller's sidecar enforces. They cover all addresses of destinations with `Direct`, which
/// sidecars call without a gateway, and the wildcards and networks of other destinations.
///
/// If egress is denied by default (`denies_others`), a deny rule is kept only as an exception from an allow rule.
pub(crate) fn rules(
    destinations: &[(ServiceName, Destination)],
    view: &StateView<'_>,
    default: DefaultPolicy,
    caller: &ServiceName,
) -> Rules {
    let denies_others = is_denied(view, caller);

    let mut list = Vec::new();
    for (name, destination) in
        destinations.iter().filter(|(_, destination)| destination.direct || destination.has_ranges())
    {
        // A destination linked to a terminating gateway needs a name that is valid in a TLS server name. Any other
        // needs `Direct`, or egress that is allowed by default.
        let is_linked = view.is_linked(name);
        let is_reachable = if is_linked { hosts::is_name(name.local()) } else { destination.direct || !denies_others };
        let is_allowed = is_reachable && authz::check(view, caller, name, default);

        // If only temporary grants allow the calls, the rule expires with the last of them.
        let until = if is_allowed { end_of_grants(view, default, caller, name) } else { None };
        let via = (is_allowed && is_linked).then(|| name.to_string());

        for (pattern, port) in patterns(destination) {
            if destination.direct || pattern.is_range() {
                list.push(Rule { pattern, port, is_allowed, until, via: via.clone() });
            }
        }
    }
    Rules { list, denies_others }.shortened()
}

/// The rules of a terminating gateway for the wildcards and networks of a service. A closer address of another destination has
/// other intentions, so it is refused.
pub(crate) fn of_gateway(destinations: &[(ServiceName, Destination)], service: &ServiceName) -> Rules {
    let served: Vec<_> =
        destinations.iter().filter(|(name, _)| name == service).flat_map(|(_, to)| patterns(to)).collect();
    let others = destinations.iter().filter(|(name, _)| name != service).flat_map(|(_, to)| patterns(to));

    let mut list = Vec::new();
    for (pattern, port) in served.iter().filter(|(pattern, _)| pattern.is_range()) {
        list.push(Rule { pattern: pattern.clone(), port: *port, is_allowed: true, until: None, via: None });
    }
    for (pattern, port) in others.filter(|socket| !served.contains(socket)) {
        list.push(Rule { pattern, port, is_allowed: false, until: None, via: None });
    }
    Rules { list, denies_others: true }.shortened()
}

/// When the last grant ends without which a caller would be refused, in milliseconds since 1970.
fn end_of_grants(view: &StateView<'_>, default: DefaultPolicy, caller: &ServiceName, to: &ServiceName) -> Option<u64> {
    let grants = view.grants_to(to);
    let of_caller = grants.iter().filter(|intention| intention.source.covers(caller) && !intention.is_partial_grant());
    let end = of_caller.filter_map(|intention| Some(intention.grant.as_ref()?.end)).max()?;
    let lasting = Guard::of(view, default, (to, Basis::Entries), &|_| false);
    (!lasting.allows_connections(&Caller::own(caller))).then(|| u64::try_from(end.0 / 1_000_000).unwrap_or(0))
}

/// Whether a service may only call the hosts of destinations. Its own entry cannot undo a deny of the mesh.
#[must_use]
pub fn is_denied(view: &StateView<'_>, caller: &ServiceName) -> bool {
    let denies = |outside| outside == Some(DefaultPolicy::Deny);
    view.mesh().is_some_and(|mesh| mesh.transparent_proxy.mesh_destinations_only || denies(mesh.outside))
        || view.document::<ServiceDefaults>(caller.as_str()).is_some_and(|defaults| denies(defaults.outside))
}

/// The services with a sidecar that is transparent, or with one that is not.
#[must_use]
pub fn callers(view: &StateView<'_>, is_transparent: bool) -> BTreeSet<ServiceName> {
    callers_among(view, view.registered_services(), is_transparent)
}

fn callers_among<'a>(
    view: &StateView<'_>,
    registrations: impl Iterator<Item = &'a Service>,
    is_transparent: bool,
) -> BTreeSet<ServiceName> {
    let fits = |service: &&Service| {
        service.kind == ServiceKind::ConnectProxy && effective::is_transparent(view, service) == is_transparent
    };
    registrations.filter(fits).filter_map(Service::mesh_destination).cloned().collect()
}

/// Notices about the egress settings of a `mesh` or `service-defaults` entry that have less effect than they suggest.
/// They name only services that the writer `may_see`.
pub(crate) fn notices(
    view: &StateView<'_>,
    entry: &ConfigEntry,
    may_see: &dyn Fn(&ServiceName) -> bool,
) -> Vec<Notice> {
    let mut reasons = Vec::new();
    let defaults = entry.document::<ServiceDefaults>();

    let outside = defaults.and_then(|defaults| defaults.outside).or_else(|| entry.document::<Mesh>()?.outside);
    if outside == Some(DefaultPolicy::Deny) {
        if let Some(defaults) = defaults
            && view.connect_instances(&defaults.name.as_str().into()).is_empty()
        {
            reasons.push(format!("Outside has no effect yet: {} has no sidecar", defaults.name));
        }
        reasons.extend(unenforced(view, defaults, may_see));
    } else if outside.is_some() && defaults.is_some_and(|defaults| is_denied(view, &defaults.name.as_str().into())) {
        reasons.push("Outside = \"allow\" has no effect, because the mesh entry denies the outside".to_owned());
    }

    if let Some(destination) = defaults.and_then(|defaults| defaults.destination.as_ref())
        && (destination.direct || destination.has_ranges())
    {
        reasons.extend(overlaps(view, entry.name(), destination, may_see));
    }

    let about = format!("{} {}", entry.kind().as_str(), entry.name());
    reasons.into_iter().map(|reason| Notice::new(about.clone(), reason)).collect()
}

/// Reports sidecars that cannot deny egress because they are not transparent: those of one service, or else all.
fn unenforced(
    view: &StateView<'_>,
    defaults: Option<&ServiceDefaults>,
    may_see: &dyn Fn(&ServiceName) -> bool,
) -> Option<String> {
    let mut services = match defaults {
        Some(defaults) => {
            let sidecars = view.mesh_registrations(&defaults.name.as_str().into()).map(|(_, sidecar)| sidecar);
            callers_among(view, sidecars, false)
        }
        None => callers(view, false),
    };
    if services.is_empty() {
        return None;
    }

    services.retain(may_see);
    let names = Vec::from_iter(services.iter().take(NAMED_MAX).map(ServiceName::as_str)).join(", ");
    let examples = if names.is_empty() { names } else { format!(", such as {names}") };
    Some(format!("Outside is not enforced for services whose sidecars are not transparent{examples}"))
}

/// Reports each destination of another service that shares an address and a port with that of `service`.
fn overlaps(
    view: &StateView<'_>,
    service: &str,
    destination: &Destination,
    may_see: &dyn Fn(&ServiceName) -> bool,
) -> Vec<String> {
    const RULE: &str = "only the intentions of the closer address apply, and those of both if they are equal";

    let sockets = Vec::from_iter(patterns(destination));
    let is_shared = |(other, other_port): &(Pattern, u16)| {
        sockets.iter().any(|(pattern, port)| port == other_port && (pattern.contains(other) || other.contains(pattern)))
    };

    let mut reasons = Vec::new();
    for (name, other) in destinations::all(view).iter().filter(|(name, _)| name.as_str() != service) {
        let Some((pattern, port)) = patterns(other).find(is_shared) else { continue };
        if may_see(name) {
            reasons.push(format!("it overlaps {pattern} at the port {port} of {name}: {RULE}"));
        } else {
            reasons.push(format!("it overlaps a destination that the token may not read: {RULE}"));
        }
    }
    reasons
}
