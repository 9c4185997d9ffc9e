//! `Destination` of `service-defaults`: addresses outside the mesh that transparent proxies call through a terminating
//! gateway. Each address is a subset of the service, so that the server name tells the gateway which one was called. Wildcards
//! and networks share the subset [`RANGES`], whose connections begin with the called address.

use weft_model::config_entry::{Destination, Kind, ServiceDefaults};
use weft_model::discovery_chain::{Target, digest};
use weft_model::{ServiceName, Topic, TransparentTopic};
use weft_names::gateway_path::RingKey;
use weft_state::StateView;

use crate::endpoints::{Endpoint, Endpoints, Named};

pub(crate) const RANGES: &str = "destination-ranges";

/// All destinations, by their services. The result does not depend on other `service-defaults`.
pub(crate) fn all(view: &StateView<'_>) -> Vec<(ServiceName, Destination)> {
    view.note(Topic::Transparent(TransparentTopic::Outside));
    let entries = StateView::new(view.state()).config_entries(Kind::ServiceDefaults);
    let documents = entries.iter().filter_map(|entry| entry.value.document::<ServiceDefaults>());
    documents
        .filter_map(|defaults| {
            defaults.destination.clone().map(|outside| (ServiceName::from(&defaults.name), *outside))
        })
        .collect()
}

/// Each single address of a destination behind a gateway with each port, and the name of their subset.
pub(crate) fn subsets(destination: &Destination) -> impl Iterator<Item = (&str, u16, String)> {
    destination.sockets().filter(|(address, _)| !destination.direct && !Destination::is_range(address)).map(
        |(address, port)| {
            let key = if destination.ports.is_empty() { address.to_owned() } else { format!("{address} {port}") };
            (address, port, format!("destination-{}", digest(&key)))
        },
    )
}

/// The addresses that a target stands for; `None` if it stands for registered instances.
pub(crate) fn endpoints(view: &StateView<'_>, target: &Target) -> Option<Endpoints> {
    let destination = view.service_defaults(target.service.as_str())?.destination?;
    let is_all = target.subset.is_empty() && view.instances(&target.service).is_empty();
    let mut endpoints = Endpoints::default();
    for (address, port, _) in subsets(&destination).filter(|(.., subset)| is_all || target.subset == *subset) {
        match address.parse() {
            Ok(ip) => endpoints.list.push(Endpoint::at(ip, port)),
            Err(_) => endpoints.names.extend(host(address).map(|host| Named {
                host,
                port,
                weight: 1,
                locality: None,
                key: RingKey::default(),
            })),
        }
    }
    let has_ranges = (is_all || target.subset == RANGES) && !destination.direct && destination.has_ranges();
    (has_ranges || !endpoints.is_empty()).then_some(endpoints)
}

/// A host name in the form in which clients send it; `None` if the address is not a valid one.
pub(crate) fn host(address: &str) -> Option<String> {
    let name = address.trim_end_matches('.').to_ascii_lowercase();
    crate::gateway::hosts::is_name(&name).then_some(name)
}
