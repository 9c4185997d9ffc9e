//! The part of `/v1/weft/explain` that tells which proxies enforce the deciding rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_host::{ServerParts, StreamsQuery};
use weft_model::names::WILDCARD;
use weft_model::{ServiceName, Topic};
use weft_state::{Instance, StateView};

use crate::wire::explain::InForce;

/// Asks all servers which proxies of a service enforce the last change of the rules that can apply to it. As in the
/// report about a change, the numbers count all proxies.
pub(super) fn in_force(
    server: &Arc<ServerParts>,
    view: &StateView<'_>,
    service: &ServiceName,
) -> impl Future<Output = InForce> + Send + use<> {
    let rules = [Topic::Intentions(service.clone()), Topic::Intentions(WILDCARD.into()), Topic::DefaultPolicy];
    let index = rules.iter().map(|topic| view.state().touched_at(topic)).max().unwrap_or(0);

    let mut instances = view.connect_instances(service);
    instances.retain(|instance| instance.service.value.proxy_identity().is_some());
    let id = |instance: &Instance| (instance.node.value.name.clone(), instance.service.value.id.clone());
    // `None` until a server reports a stream. Of two streams, the worse one counts.
    let mut proxies: BTreeMap<_, Option<bool>> = instances.iter().map(|instance| (id(instance), None)).collect();

    let server = Arc::clone(server);
    let service = service.clone();
    async move {
        let query = StreamsQuery { index, records: false, services: Some(BTreeSet::from([service.clone()])) };
        let (servers, streams) = server.proxies.streams(query).await;
        for stream in streams {
            if let Some(known) = proxies.get_mut(&(stream.node, stream.id)) {
                *known = Some(known.unwrap_or(true) && stream.in_force);
            }
        }

        let enforcing = proxies.values().filter(|known| **known == Some(true)).count();
        InForce { service, enforcing, total: proxies.len(), servers }
    }
}
