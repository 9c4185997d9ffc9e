//! Effects of resources that depend on the pods, and that their authors may not expect. No IO.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::config_entry::{Kind, Protocol};

use super::entries::Entries;
use super::fields::intention_sources;
use super::kinds::CUSTOM_KINDS;
use super::resources::source;
use crate::cluster::Cluster;
use crate::endpoints::Groups;
use crate::report::Problem;

/// The intentions with HTTP permissions whose destination also has TCP ports, at which these permissions deny.
pub(super) fn permissions_beside_tcp(cluster: &Cluster, groups: &Groups, entries: &Entries<'_>) -> Vec<Problem> {
    // The TCP ports, by the resource that has the intentions.
    let mut closed = BTreeMap::<&str, BTreeSet<u16>>::new();
    for group in groups.pods.keys() {
        let Some(entry) = entries.wanted.get(&(Kind::ServiceIntentions, group.service.clone())) else { continue };
        if intention_sources(&entry.fields).iter().all(|source| source.permissions.is_empty()) {
            continue;
        }
        for port in &group.ports.all {
            let protocol = entries.port_protocol(&group.service, group.ports.name(port.number));
            if !protocol.is_some_and(|protocol| Protocol::parse(&protocol).is_http()) {
                closed.entry(&entry.source).or_default().insert(port.number);
            }
        }
    }
    if closed.is_empty() {
        return Vec::new();
    }

    let mut problems = Vec::new();
    for kind in CUSTOM_KINDS.iter().filter(|kind| kind.entry == Kind::ServiceIntentions) {
        for object in cluster.resources(kind) {
            let Some(ports) = closed.get(source(&kind.resource, object).as_str()) else { continue };
            let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
            let why = format!(
                "sources with permissions cannot call the TCP ports of the pods ({}): give these ports an appProtocol \
                 such as http, or give the sources an action instead",
                ports.join(", ")
            );
            problems.push(Problem::of(kind.resource, object, why));
        }
    }
    problems
}
