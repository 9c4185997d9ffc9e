//! Resolves prepared queries by name and runs them, for the REST API and for DNS.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use uuid::Uuid;
use weft_model::catalog::{Indexed, Meta};
use weft_model::health::CheckStatus;
use weft_model::names::parse_uuid;
use weft_model::prepared_query::{PreparedQuery, ServiceQuery};
use weft_model::{Datacenter, NodeName, Topic};

use super::{Instance, StateView};
use crate::ResolveQueryError;
use crate::derived::folded;

/// The value of `Near` that sorts by distance from the node with the client's IP address.
pub const NEAR_IP: &str = "_ip";

/// What a prepared query has found in its failover datacenters.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FailoverResult {
    /// The first datacenter that has instances.
    pub datacenter: Option<Datacenter>,
    /// The peer that has instances, if no datacenter before it has.
    pub peer: Option<String>,
    pub instances: Vec<Instance>,
    /// The number of datacenters that were asked.
    pub attempts: u32,
}

impl StateView<'_> {
    /// One prepared query.
    #[must_use]
    pub fn query(&self, id: Uuid) -> Option<Indexed<PreparedQuery>> {
        self.note(Topic::Queries);
        self.state.queries.get(&id).cloned()
    }

    /// All prepared queries, sorted by ID.
    #[must_use]
    pub fn queries(&self) -> Vec<Indexed<PreparedQuery>> {
        self.note(Topic::Queries);
        self.state.queries.values().cloned().collect()
    }

    /// Finds a prepared query by ID, by name, or by the longest template that is a prefix of the name. Templates are
    /// rendered. `segment` is the network segment of the agent.
    ///
    /// # Errors
    /// The ID is that of a template, or the template cannot be rendered.
    pub fn resolve_query(
        &self,
        id_or_name: &str,
        segment: &str,
    ) -> Result<Option<Indexed<PreparedQuery>>, ResolveQueryError> {
        self.note(Topic::Queries);
        if id_or_name.is_empty() {
            return Ok(None);
        }

        let by_id = parse_uuid(id_or_name).ok();
        if let Some(query) = by_id.and_then(|id| self.state.queries.get(&id)) {
            if query.value.is_template() {
                return Err(ResolveQueryError::TemplateById);
            }
            return Ok(Some(query.clone()));
        }

        let Some(query) = self.query_named(&folded(id_or_name)) else { return Ok(None) };
        if !query.value.is_template() {
            return Ok(Some(query.clone()));
        }
        let rendered = query.value.render(id_or_name, segment)?;
        Ok(Some(Indexed { value: Arc::new(rendered), ..query.clone() }))
    }

    /// The prepared query with this name, or the template whose name is the longest prefix of it.
    fn query_named(&self, name: &str) -> Option<&Indexed<PreparedQuery>> {
        let names = &self.state.derived.query_names;
        let known = |name: &str| names.get(name).and_then(|id| self.state.queries.get(id));
        if let Some(query) = known(name) {
            return Some(query);
        }

        let ends = (0..name.len()).rev().filter(|end| name.is_char_boundary(*end));
        ends.filter_map(|end| known(&name[..end])).find(|query| query.value.is_template())
    }

    /// The healthy instances in this datacenter or at its peer that match a prepared query, sorted by node and instance ID. `connect`
    /// selects mesh endpoints even if the query does not.
    #[must_use]
    pub fn query_instances(&self, query: &ServiceQuery, connect: bool) -> Vec<Instance> {
        let mut instances = if !query.peer.is_empty() {
            self.peer_instances(&query.peer, &query.service, connect || query.connect)
        } else if connect || query.connect {
            self.connect_instances(&query.service)
        } else {
            self.instances(&query.service)
        };
        instances.retain(|instance| instance.matches(query));
        instances
    }

    /// The node from which a prepared query measures distances. `near` is a node name, `_agent` for the agent's own
    /// node, or `_ip` for the first node with the client's IP address.
    #[must_use]
    pub fn query_origin(&self, near: &str, agent: &NodeName, client: Option<IpAddr>) -> Option<NodeName> {
        match near {
            "" => None,
            "_agent" => Some(agent.clone()),
            NEAR_IP => self.nodes_at(client?.to_canonical()).next().map(|node| node.value.name.clone()),
            node => Some(node.into()),
        }
    }

    /// Sorts service instances by distance from a node. Instances on the node itself come first, whatever the
    /// coordinates say.
    pub fn put_near_first(&self, node: &NodeName, instances: &mut [Instance]) {
        self.sort_by_distance(node, instances, |instance| &instance.node.value.name);
        if let Some(position) = instances.iter().position(|instance| instance.node.value.name == *node) {
            instances[..=position].rotate_right(1);
        }
    }
}

impl Instance {
    /// Whether the instance has the health, the tags and the metadata that a prepared query asks for.
    #[must_use]
    pub fn matches(&self, query: &ServiceQuery) -> bool {
        is_healthy(query, self) && matches_filters(query, self)
    }
}

fn is_healthy(query: &ServiceQuery, instance: &Instance) -> bool {
    let mut counted = instance.checks.iter().filter(|check| !query.ignore_check_ids.contains(&check.value.id));
    counted.all(|check| match check.value.status {
        CheckStatus::Passing => true,
        CheckStatus::Warning => !query.only_passing,
        CheckStatus::Critical => false,
    })
}

fn matches_filters(query: &ServiceQuery, instance: &Instance) -> bool {
    let has_all = |wanted: &Meta, found: &Meta| wanted.iter().all(|(key, value)| found.get(key) == Some(value));
    let tags: BTreeSet<String> = instance.service.value.tags.iter().map(|tag| tag.to_lowercase()).collect();
    has_all(&query.node_meta, &instance.node.value.meta)
        && has_all(&query.service_meta, &instance.service.value.meta)
        && query.tags.iter().all(|tag| match tag.strip_prefix('!') {
            Some(unwanted) => !tags.contains(&unwanted.to_lowercase()),
            None => tags.contains(&tag.to_lowercase()),
        })
}
