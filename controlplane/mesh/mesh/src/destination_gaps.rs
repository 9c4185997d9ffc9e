//! The connections to the addresses of a `Destination` that a transparent proxy does not recognize. The intentions of the
//! destination do not decide about them.

use std::fmt;

use weft_model::ServiceName;
use weft_model::config_entry::{Destination, Protocol, ServiceDefaults};
use weft_model::discovery_chain::protocol;
use weft_model::intention::DefaultPolicy;
use weft_names::outside::Pattern;
use weft_state::StateView;

use crate::outside::{self, patterns};
use crate::{Notice, authz, destinations};

/// The ports of HTTP and HTTPS, whose clients name the host that they call.
const NAMING_PORTS: [u16; 2] = [80, 443];

/// Connections to one address of a destination that its intentions do not cover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    pattern: Pattern,
    port: u16,
    pub cause: Cause,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A proxy that resolves no names recognizes a host behind a gateway only by its server name.
    NoServerName,
    /// Such a proxy does not know whether a name has an address in an allowed network.
    AllowedNetwork,
    /// No proxy can resolve a wildcard.
    NoName,
    /// This other destination has the same address, and gets the connections.
    SameAddress(ServiceName),
    /// This other destination has a part of the wildcard or network.
    CloserAddress(ServiceName),
}

/// The ways in which a caller can reach the external addresses in the `Destination` of `service` even if the intentions
/// of `service` deny it. This function does not check whether they do.
#[must_use]
pub fn open_to(view: &StateView<'_>, default: DefaultPolicy, caller: &ServiceName, service: &ServiceName) -> Vec<Gap> {
    let Some(destination) = destination(view, service) else { return Vec::new() };
    let all = destinations::all(view);
    let rules = outside::rules(&all, view, default, caller);
    let has_network = |port: u16| rules.at(port).any(|rule| rule.is_allowed && !rule.pattern.is_name());

    // A connection whose host name the proxy cannot recognize passes only if egress is allowed by default, or if a
    // network is allowed on its port.
    let mut gaps = of_names(view, service);
    gaps.retain(|gap| !rules.denies_others || has_network(gap.port));

    // A proxy that resolves no names cannot tell whether a denied name has an address in an allowed network.
    for (pattern, port) in patterns(destination) {
        if pattern.is_name() && (destination.direct || pattern.is_range()) && has_network(port) {
            gaps.push(Gap { pattern, port, cause: Cause::AllowedNetwork });
        }
    }

    // Another destination that the caller may call gets the connections if its address is more specific, or if it is
    // equal and has precedence.
    for (other, theirs) in &all {
        if other == service || !authz::may_call(view, default, caller, other) {
            continue;
        }
        // Single addresses behind gateways get their filter chains in the order of their services.
        let has_precedence = view.is_linked(other) && (destination.direct || other < service);
        let theirs = Vec::from_iter(patterns(theirs));
        for (own, port) in patterns(destination) {
            for (pattern, _) in theirs.iter().filter(|(pattern, at)| *at == port && own.contains(pattern)) {
                if *pattern != own {
                    gaps.push(Gap { pattern: pattern.clone(), port, cause: Cause::CloserAddress(other.clone()) });
                } else if has_precedence && !own.is_range() {
                    gaps.push(Gap { pattern: pattern.clone(), port, cause: Cause::SameAddress(other.clone()) });
                }
            }
        }
    }
    gaps
}

/// Tells whoever writes or proves something about a destination what its intentions cover.
#[must_use]
pub fn notices(view: &StateView<'_>, service: &ServiceName, may_see: &dyn Fn(&ServiceName) -> bool) -> Vec<Notice> {
    if !may_see(service) {
        return Vec::new();
    }
    let notice = |gap: &Gap| {
        let reason = format!("{gap}; other connections bypass the intentions, or fail if egress is denied");
        Notice { is_advisory: true, ..Notice::new(format!("destination {service}"), reason) }
    };

    let gaps = of_names(view, service);
    let first_with = |cause: &Cause| gaps.iter().find(|gap| gap.cause == *cause);
    [Cause::NoServerName, Cause::NoName].iter().filter_map(first_with).map(notice).collect()
}

/// The gaps that all callers share.
fn of_names(view: &StateView<'_>, service: &ServiceName) -> Vec<Gap> {
    let Some(destination) = destination(view, service) else { return Vec::new() };
    // An HTTP host takes all connections to its port.
    let needs_server_name = !destination.direct && !Protocol::parse(&protocol(view, service.as_str())).is_http();

    let mut gaps = Vec::new();
    for (pattern, port) in patterns(destination) {
        let cause = match pattern {
            Pattern::Host(_) if needs_server_name => Cause::NoServerName,
            Pattern::Suffix(_) if !NAMING_PORTS.contains(&port) => Cause::NoName,
            Pattern::Host(_) | Pattern::Suffix(_) | Pattern::Network(_) => continue,
        };
        gaps.push(Gap { pattern, port, cause });
    }
    gaps
}

/// The `Destination` in the `service-defaults` of a service.
#[must_use]
pub fn destination<'a>(view: &StateView<'a>, service: &ServiceName) -> Option<&'a Destination> {
    view.document::<ServiceDefaults>(service.as_str())?.destination.as_deref()
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pattern, port, cause } = self;
        match cause {
            Cause::NoServerName => write!(
                f,
                "Envoy, and the built-in proxy before 0.4.0, recognize {pattern} on port {port} only in TLS connections \
                 with this server name"
            ),
            Cause::AllowedNetwork => {
                write!(f, "Envoy connects to {pattern} on port {port} if its address is in an allowed network")
            }
            Cause::NoName => write!(
                f,
                "proxies recognize {pattern} on port {port} only in connections with a TLS server name or an HTTP host"
            ),
            Cause::SameAddress(other) | Cause::CloserAddress(other) => {
                write!(f, "{pattern} on port {port} belongs to the destination {other}, which allows the caller")
            }
        }
    }
}
