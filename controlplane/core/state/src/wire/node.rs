//! Nodes in Consul's JSON.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weft_model::catalog::{Indexed, Locality, Meta, Node};
use weft_model::{Datacenter, NodeName};

use crate::row_list;

/// A node in Consul's JSON, as in lists of nodes and in health results.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeRow<'a> {
    /// The UUID of the node, if it has one.
    #[serde(rename = "ID")]
    pub id: Cow<'a, str>,
    /// The name of the node.
    pub node: Cow<'a, NodeName>,
    /// The address of the node.
    pub address: Cow<'a, str>,
    /// The name of the datacenter.
    pub datacenter: Cow<'a, Datacenter>,
    pub tagged_addresses: Option<Cow<'a, BTreeMap<String, String>>>,
    pub meta: Option<Cow<'a, Meta>>,
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    locality: Option<Locality>,
    #[serde(skip_deserializing)]
    create_index: u64,
    #[serde(skip_deserializing)]
    modify_index: u64,
}

impl<'a> From<&'a Indexed<Node>> for NodeRow<'a> {
    fn from(node: &'a Indexed<Node>) -> Self {
        Self {
            id: Cow::Borrowed(&node.value.id),
            node: Cow::Borrowed(&node.value.name),
            address: Cow::Borrowed(&node.value.address),
            datacenter: Cow::Borrowed(&node.value.datacenter),
            tagged_addresses: or_null(&node.value.tagged_addresses).map(Cow::Borrowed),
            meta: or_null(&node.value.meta).map(Cow::Borrowed),
            locality: Locality::read(&node.value.meta),
            create_index: node.create_index,
            modify_index: node.modify_index,
        }
    }
}

row_list!(pub NodeRows of Indexed<Node> as NodeRow);

/// Serializes an empty map as null, like a nil map in Go.
pub fn or_null<K, V>(map: &BTreeMap<K, V>) -> Option<&BTreeMap<K, V>> {
    Some(map).filter(|map| !map.is_empty())
}

/// A node in Consul's JSON, as the input of filter expressions.
pub fn node_value(node: &Indexed<Node>) -> Result<Value, weft_codec::Error> {
    weft_codec::json::to_value(&NodeRow::from(node))
}
