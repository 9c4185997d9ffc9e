//! `/v1/exported-services` and `/v1/imported-services`: services exported to cluster peers and imported from them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use weft_model::config_entry::{ExportedServices, Kind};
use weft_model::names::namespace;
use weft_state::StateView;

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;

/// Lists the services that peers export to this cluster, sorted by service and peer.
pub(crate) fn imported(_: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let peers = view.peers();
    let all = peers.iter().flat_map(|(name, peer)| peer.services.keys().map(move |service| (service, name)));
    let rows = all.collect::<BTreeSet<_>>().into_iter();
    Ok(Answer::json(rows.map(|(service, peer)| json!({"Service": service, "SourcePeer": peer})).collect::<Vec<_>>()))
}

/// Lists the exported services with their consumers. `*` expands to all services.
pub(crate) fn list(_: &ApiCall, view: &StateView<'_>) -> ApiResult {
    let mut peers = BTreeMap::<String, BTreeSet<String>>::new();
    for entry in view.config_entries(Kind::ExportedServices) {
        let Some(entry) = entry.value.document::<ExportedServices>() else { continue };
        for exported in &entry.services {
            let consumers = || exported.consumers.iter().map(|consumer| consumer.peer.clone());
            if namespace::is_wildcard(&exported.name) {
                for service in view.ordinary_services_of(&exported.name) {
                    peers.entry(service.to_string()).or_default().extend(consumers());
                }
            } else {
                peers.entry(exported.name.clone()).or_default().extend(consumers());
            }
        }
    }

    let rows = peers.into_iter().map(|(service, peers)| json!({"Service": service, "Consumers": {"Peers": peers}}));
    Ok(Answer::json(rows.collect::<Vec<_>>()))
}
