//! The upstreams in the plan of a sidecar with the names of their xDS resources, for troubleshooting.

use std::net::IpAddr;

use super::{Outbound, Part, Plan, TransparentChain, TransparentListener};
use crate::names;

/// An upstream of a proxy, with the xDS resources that its connections pass first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlannedUpstream {
    /// `api`, `api?dc=dc2`.
    pub name: String,
    pub listener: String,
    /// The route table of an HTTP upstream.
    pub routes: Option<String>,
    /// The cluster of a TCP upstream.
    pub cluster: Option<String>,
    /// The clusters of the upstream, if it shares its route table with others.
    pub clusters: Vec<String>,
    /// The addresses by which the application of a transparent proxy calls the upstream.
    pub ips: Vec<IpAddr>,
}

impl Plan {
    /// The upstreams that have a listener.
    #[must_use]
    pub fn upstreams(&self, trust_domain: &str) -> Vec<PlannedUpstream> {
        let planned = |outbound: &Outbound, listener: String, ips: Vec<IpAddr>| {
            let mut upstream = PlannedUpstream { name: outbound.name.clone(), listener, ips, ..Default::default() };
            // Denied calls reach neither a cluster nor the route table.
            if outbound.denial.is_none() {
                match &outbound.cluster {
                    Some(cluster) => upstream.cluster = Some(cluster.name(trust_domain)),
                    None => upstream.routes = Some(outbound.name.clone()),
                }
            }
            upstream
        };

        let mut upstreams = Vec::new();
        for part in &self.parts {
            let part = part.inner();
            if let Part::Outbound(outbound) = part {
                upstreams.push(planned(outbound, names::upstream_listener(&outbound.name, &outbound.bind), Vec::new()));
            } else if let Part::ServerNames(listener) = part {
                let name = names::server_name_listener(&listener.bind);
                upstreams.extend(
                    listener.upstreams.values().map(|(_, outbound)| planned(outbound, name.clone(), Vec::new())),
                );
            } else if let Part::Transparent(listener) = part {
                for (_, chain) in listener.chains.iter().filter(|(name, _)| !name.contains(names::SOURCE_PARAMETER)) {
                    let TransparentChain::Upstream(outbound) = chain else { continue };
                    let ips = addresses(listener, &outbound.name);
                    upstreams.push(planned(outbound, names::transparent_listener(&listener.bind), ips));
                }
            }
        }
        upstreams
    }
}

/// The addresses that lead to a filter chain.
fn addresses(listener: &TransparentListener, chain: &str) -> Vec<IpAddr> {
    let addresses = listener.addresses.iter();
    let leading =
        addresses.filter(|(_, called)| called.by_port.values().chain(&called.others).any(|name| name == chain));
    leading.map(|(address, _)| *address).collect()
}
