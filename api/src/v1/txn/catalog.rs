//! Transaction operations on nodes, services and checks.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use weft_host::documents::catalog::{HealthCheck, ServiceBody, check_node_id};
use weft_model::catalog::{Locality, Meta, Node};
use weft_model::decode::DefaultPartition;
use weft_model::txn::CatalogVerb;
use weft_model::{NodeName, TxnOp};

use super::request::Op;
use crate::call::ApiCall;
use crate::error::ApiError;

/// An operation on a node.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TxnNodeOperation"))]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct NodeRequest {
    /// `get`, `set`, `cas`, `delete` or `delete-cas`.
    #[cfg_attr(test, schemars(extend("enum" = ["set", "cas", "get", "delete", "delete-cas"])))]
    verb: String,
    node: NodeBody,
}

/// The node of an operation.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TxnNode"))]
#[serde(rename_all = "PascalCase", default)]
struct NodeBody {
    /// The UUID of the node, if it has one.
    #[serde(rename = "ID")]
    id: String,
    /// The name of the node.
    node: NodeName,
    /// The address of the node.
    address: String,
    tagged_addresses: BTreeMap<String, String>,
    meta: Meta,
    modify_index: u64,
    /// Ignored.
    _datacenter: Value,
    _partition: DefaultPartition,
    /// Ignored.
    _peer_name: Value,
    locality: Option<Locality>,
    /// Ignored.
    _create_index: Value,
}

/// An operation on a service instance.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TxnServiceOperation"))]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ServiceRequest {
    /// `get`, `set`, `cas`, `delete` or `delete-cas`.
    #[cfg_attr(test, schemars(extend("enum" = ["set", "cas", "get", "delete", "delete-cas"])))]
    verb: String,
    /// The name of the node.
    node: NodeName,
    pub(super) service: ServiceBody,
}

/// An operation on a health check.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TxnCheckOperation"))]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct CheckRequest {
    /// `get`, `set`, `cas`, `delete` or `delete-cas`.
    #[cfg_attr(test, schemars(extend("enum" = ["set", "cas", "get", "delete", "delete-cas"])))]
    verb: String,
    check: HealthCheck,
}

impl NodeRequest {
    pub(super) fn into_op(self, call: &ApiCall) -> Result<Op, ApiError> {
        let Some(verb) = verb(&self.verb, self.node.modify_index) else {
            return Ok(Op::fails(format!("unknown Node verb {:?}", self.verb), true));
        };
        if let Err(refusal) = check_node_id(&self.node.id) {
            return Ok(Op::unfit(refusal.to_string(), verb.is_write()));
        }
        if verb.is_write() && self.node.node.as_str().is_empty() {
            return Ok(Op::unfit("Must provide node", true));
        }
        let mut meta = self.node.meta;
        if let Some(locality) = self.node.locality {
            locality.write(&mut meta);
        }
        let node = Node {
            id: self.node.id,
            name: self.node.node,
            address: self.node.address,
            datacenter: call.host.agent.node.datacenter.clone(),
            tagged_addresses: self.node.tagged_addresses,
            meta,
        };
        Ok(Op::good(TxnOp::Node { verb, node: Box::new(node) }))
    }
}

impl ServiceRequest {
    /// Converts the request to an operation of a transaction. Reads and deletions of a service need only its ID or
    /// name.
    pub(super) fn into_op(mut self, call: &ApiCall) -> Result<Op, ApiError> {
        self.service.namespace = call.scope.or_field(&self.service.namespace)?;
        if self.verb != "get" && self.service.service.is_empty() && !self.service.id.is_empty() {
            return Ok(Op::unfit("Must provide service name with ID", true));
        }
        let Some(verb) = verb(&self.verb, self.service.modify_index) else {
            return Ok(Op::fails(format!("unknown Service verb {:?}", self.verb), true));
        };
        let service = match verb {
            CatalogVerb::Set | CatalogVerb::Cas { .. } => match self.service.into_service() {
                Ok(registration) => registration.service,
                Err(refusal) => return Ok(Op::unfit(refusal.to_string(), true)),
            },
            CatalogVerb::Get | CatalogVerb::Delete | CatalogVerb::DeleteCas { .. } => self.service.named(),
        };
        Ok(Op::good(TxnOp::Service { verb, node: self.node, service: Box::new(service) }))
    }
}

impl CheckRequest {
    pub(super) fn into_op(mut self, call: &ApiCall) -> Result<Op, ApiError> {
        self.check.namespace = call.scope.or_field(&self.check.namespace)?;
        let Some(verb) = verb(&self.verb, self.check.modify_index) else {
            return Ok(Op::fails(format!("unknown Check verb {:?}", self.verb), true));
        };
        let node = NodeName::from(&self.check.node);
        Ok(match self.check.into_check(&node) {
            Ok(check) => Op::good(TxnOp::Check { verb, check: Box::new(check) }),
            Err(refusal) => Op::unfit(refusal.to_string(), verb.is_write()),
        })
    }
}

fn verb(name: &str, index: u64) -> Option<CatalogVerb> {
    Some(match name {
        "get" => CatalogVerb::Get,
        "set" => CatalogVerb::Set,
        "cas" => CatalogVerb::Cas { index },
        "delete" => CatalogVerb::Delete,
        "delete-cas" => CatalogVerb::DeleteCas { index },
        _ => return None,
    })
}
