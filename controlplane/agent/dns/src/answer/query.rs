//! `NAME.query`: the service instances that a prepared query selects.

use std::borrow::Cow;

use rand::seq::SliceRandom;
use weft_state::NEAR_IP;

use super::{Question, Reply};

impl Question<'_> {
    /// Answers with the result of a prepared query, which selects instances by health and tags, and may define the TTL.
    /// If it finds no instance that the token may read, its failover applies, if it has one.
    pub(super) fn query(&self, name: &str) -> Reply {
        let Ok(Some(query)) = self.view.resolve_query(name, "") else { return Reply::missing() };
        let selection = &query.value.service;

        let mut peer = if selection.peer.is_empty() { None } else { Some(selection.peer.as_str()) };
        // With `false`, mesh endpoints are selected only if the query itself asks for them.
        let mut instances = self.view.query_instances(selection, false);
        instances.retain(
            |instance| if peer.is_some() { self.readable.imported() } else { self.readable.instance(instance) },
        );

        // The names in the answer belong to the datacenter or peer that the instances come from.
        let mut settings = Cow::Borrowed(self.settings);
        if instances.is_empty() && selection.failover.is_set() {
            let Some(failover) = self.failover else {
                // The caller runs the failover, and then asks again with its result.
                return Reply { failover: Some(selection.clone()), ..Reply::missing() };
            };
            instances.clone_from(&failover.instances);
            settings.to_mut().datacenter = failover.datacenter.clone().unwrap_or_default().to_string();
            peer = failover.peer.as_deref();
        }
        if let Some(peer) = peer {
            settings = Cow::Owned(self.settings_of_peer(peer));
        }

        instances.shuffle(&mut rand::rng());
        let near = selection.near.as_str();
        if let Some(node) = self.view.query_origin(near, &self.settings.node, self.client) {
            self.view.put_near_first(&node, &mut instances);
        }

        let ttl = match query.value.dns.ttl() {
            Some(ttl) => u32::try_from(ttl.0.as_secs()).unwrap_or(u32::MAX),
            None => self.settings.service_ttl.of(&selection.service.as_str().to_ascii_lowercase()),
        };
        let question = Question { settings: &settings, ..*self };
        Reply { depends_on_client: near == NEAR_IP, ..question.locations(&instances, ttl) }
    }
}
