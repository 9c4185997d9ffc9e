//! The annotation that lists the upstreams of a pod, in Consul's two forms.

use weft_model::catalog::{DestinationType, Upstream};
use weft_model::names::namespace;

use super::annotations::{Annotations, UPSTREAMS, expected};
use super::workload::ContainerPorts;
use crate::owners::Owners;

const UPSTREAMS_MAX: usize = 256;
const FORMS: &str = "[NAMESPACE/]SERVICE:PORT[:DATACENTER], [NAME.port.]SERVICE.svc[.NAMESPACE.ns][.PEER.peer|.DATACENTER.dc]:PORT or prepared_query:QUERY:PORT";

pub(super) fn read(annotations: Annotations<'_>, ports: &ContainerPorts) -> Result<Vec<Upstream>, String> {
    if annotations.list(UPSTREAMS).count() > UPSTREAMS_MAX {
        return Err(format!("annotation {UPSTREAMS}: expected at most {UPSTREAMS_MAX} upstreams"));
    }
    annotations.list(UPSTREAMS).map(|text| parse(text, ports).ok_or_else(|| expected(UPSTREAMS, FORMS, text))).collect()
}

fn parse(text: &str, ports: &ContainerPorts) -> Option<Upstream> {
    let named = |name: &str| Upstream { destination_name: name.into(), ..Upstream::default() };
    let (upstream, port) = match text.split(':').map(str::trim).collect::<Vec<_>>()[..] {
        ["prepared_query", name, port] => {
            (Upstream { destination_type: DestinationType::PreparedQuery, ..named(name) }, port)
        }
        [name, port] if name.split('.').any(|label| label == "svc") => (labelled(name)?, port),
        [name, port] => (named(name), port),
        [name, port, datacenter] => (Upstream { datacenter: datacenter.into(), ..named(name) }, port),
        _ => return None,
    };
    let upstream = Upstream { local_bind_port: ports.number(port)?, ..upstream };
    (!upstream.destination_name.is_empty()).then_some(upstream)
}

/// Reads pairs of a value and its label, such as `api.svc.dc2.dc`.
fn labelled(text: &str) -> Option<Upstream> {
    let mut upstream = Upstream::default();
    for pair in text.split('.').collect::<Vec<_>>().chunks(2) {
        match *pair {
            [name, "svc"] => upstream.destination_name = name.into(),
            [port, "port"] => port.clone_into(&mut upstream.destination_port),
            [peer, "peer"] => peer.clone_into(&mut upstream.destination_peer),
            [datacenter, "dc"] => upstream.datacenter = datacenter.into(),
            [name, "ns"] if namespace::is_valid(name) => name.clone_into(&mut upstream.destination_namespace),
            ["default", "ap"] => {}
            _ => return None,
        }
    }
    Some(upstream)
}

/// The service of an upstream, with its namespace if the annotation has one; `None` for a prepared query.
pub(crate) fn reference(upstream: &Upstream) -> Option<String> {
    let namespace = &upstream.destination_namespace;
    let name = &upstream.destination_name;
    (upstream.destination_type == DestinationType::Service)
        .then(|| if namespace.is_empty() { name.to_string() } else { format!("{namespace}/{name}") })
}

/// An upstream as a proxy in the namespace `own` of the mesh registers it.
pub(super) fn registered(upstream: &Upstream, own: &str, owners: &Owners) -> Upstream {
    let Some(name) = reference(upstream) else { return upstream.clone() };
    // The services of peers do not move.
    let stays = !upstream.destination_peer.is_empty() && owners.moving.contains(own);
    let full = owners.resolve(if stays { namespace::DEFAULT } else { own }, &name);
    let (namespace, name) = namespace::split(&full);
    let destination_namespace = if namespace == own { "" } else { namespace }.to_owned();
    Upstream { destination_name: name.into(), destination_namespace, ..upstream.clone() }
}
