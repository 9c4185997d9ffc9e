//! The annotation that lists the upstreams of a pod, in Consul's two forms.

use weft_model::catalog::{DestinationType, Upstream};

use super::annotations::{Annotations, UPSTREAMS, expected};
use super::workload::ContainerPorts;

const UPSTREAMS_MAX: usize = 256;
const FORMS: &str =
    "SERVICE:PORT[:DATACENTER], [NAME.port.]SERVICE.svc[.PEER.peer|.DATACENTER.dc]:PORT or prepared_query:QUERY:PORT";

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
            ["default", "ns" | "ap"] => {}
            _ => return None,
        }
    }
    Some(upstream)
}
