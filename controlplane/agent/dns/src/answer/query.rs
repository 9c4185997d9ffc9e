//! `NAME.query`: the service instances that a prepared query selects.

use std::borrow::Cow;

use rand::seq::SliceRandom;
use weft_state::NEAR_IP;

use super::{Question, Reply};

impl Question<'_> {
    /// Answers with the result of a prepared query, which selects instances by health and tags, and may define the TTL.
    pub(super) fn query(&self, name: &str) -> Reply {
        let Ok(Some(query)) = self.view.resolve_query(name, "") else { return Reply::missing() };
        let mut instances = self.view.query_instances(&query.value.service, false);
        let mut peer = Some(query.value.service.peer.as_str()).filter(|peer| !peer.is_empty());
        instances.retain(|found| if peer.is_some() { self.readable.imported() } else { self.readable.instance(found) });
        let mut settings = Cow::Borrowed(self.settings);
        match self.failover {
            _ if !instances.is_empty() || !query.value.service.failover.is_set() => {}
            None => return Reply { failover: Some(query.value.service.clone()), ..Reply::missing() },
            Some(found) => {
                instances.clone_from(&found.instances);
                settings.to_mut().datacenter = found.datacenter.clone().unwrap_or_default().to_string();
                peer = found.peer.as_deref();
            }
        }
        if let Some(peer) = peer {
            settings = Cow::Owned(self.settings_of_peer(peer));
        }
        instances.shuffle(&mut rand::rng());
        let near = query.value.service.near.as_str();
        if let Some(node) = self.view.query_origin(near, &self.settings.node, self.client) {
            self.view.put_near_first(&node, &mut instances);
        }
        let own = query.value.dns.ttl().map(|ttl| u32::try_from(ttl.0.as_secs()).unwrap_or(u32::MAX));
        let service = query.value.service.service.as_str().to_ascii_lowercase();
        let ttl = own.unwrap_or_else(|| self.settings.service_ttl.of(&service));
        Reply {
            depends_on_client: near == NEAR_IP,
            ..Question { settings: &settings, ..*self }.locations(&instances, ttl)
        }
    }
}
