//! Effects of resources that depend on the pods, and that their authors may not expect. No IO.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::config_entry::{Kind, Protocol};

use super::entries::Entries;
use super::kinds::CUSTOM_KINDS;
use super::resources::source;
use crate::cluster::Cluster;
use crate::endpoints::Groups;
use crate::kubernetes::items;
use crate::report::Problem;

/// The intentions with HTTP permissions whose destination also has TCP ports, at which these permissions deny.
pub(super) fn permissions_beside_tcp(cluster: &Cluster, groups: &Groups, entries: &Entries<'_>) -> Vec<Problem> {
    let mut closed = BTreeMap::<&str, BTreeSet<u16>>::new();
    for group in groups.pods.keys() {
        let Some(entry) = entries.wanted.get(&(Kind::ServiceIntentions, group.service.clone())) else { continue };
        if items(&entry.fields["Sources"]).iter().all(|source| items(&source["Permissions"]).is_empty()) {
            continue;
        }
        for port in &group.ports.all {
            let protocol = entries.port_protocol(&group.service, group.ports.name(port.number));
            if !protocol.is_some_and(|protocol| Protocol::parse(&protocol).is_http()) {
                closed.entry(&entry.source).or_default().insert(port.number);
            }
        }
    }
    let kinds = CUSTOM_KINDS.iter().filter(|kind| kind.entry == Kind::ServiceIntentions && !closed.is_empty());
    let objects = kinds.flat_map(|kind| cluster.all(&kind.resource).map(|object| (kind.resource, object)));
    let problems = objects.filter_map(|(resource, object)| {
        let ports: Vec<_> = closed.get(source(&resource, object).as_str())?.iter().map(u16::to_string).collect();
        let why = format!(
            "sources with permissions cannot call the TCP ports of the pods ({}): give these ports an appProtocol such as \
             http, or give the sources an action instead",
            ports.join(", ")
        );
        Some(Problem::of(resource, object, why))
    });
    problems.collect()
}
