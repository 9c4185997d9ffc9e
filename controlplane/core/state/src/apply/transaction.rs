//! Applies transactions. The operations of a transaction run in order, each on the result of those before it. If any
//! fails, the errors of all failed operations are returned and the state stays unchanged.

use weft_model::ErrorCode::StaleIndex;
use weft_model::catalog::{Node, Service};
use weft_model::health::Check;
use weft_model::kv::KvVerb;
use weft_model::mutant::{self, Mutant};
use weft_model::txn::{CatalogVerb, TxnOutcome};
use weft_model::{ApplyError, KvOp, NodeName, Reply, TxnError, TxnOp};

use super::Txn;
use crate::ops::{OpResult, gather, without_value};

impl Txn {
    pub(super) fn transaction(&mut self, ops: &[TxnOp]) -> Reply {
        let state = self.state.clone();
        let touched = self.touched.clone();
        let outcome = self.try_all(ops);
        if outcome.is_err() {
            self.state = state;
            self.touched = touched;
        }
        Reply::Txn(outcome)
    }

    /// Runs all operations. The caller undoes their changes if any of them fails.
    fn try_all(&mut self, ops: &[TxnOp]) -> TxnOutcome {
        let mut errors = Vec::new();
        for (position, op) in ops.iter().enumerate() {
            if let Some(what) = self.precheck(op) {
                errors.push(TxnError { op: position, what });
            }
        }
        if !errors.is_empty() {
            return Err(errors);
        }
        if mutant::active(Mutant::ApplyInHashOrder) {
            return self.in_no_order(ops);
        }

        // Config entries must fit together only after the last operation, so they are checked at the end.
        let before = ops.iter().any(TxnOp::is_config).then(|| self.state.clone());
        let results = gather(ops.iter().map(|op| self.try_op(op)))?;
        if let Some(before) = before {
            self.finish_config_ops(&before, ops)?;
        }
        Ok(results)
    }

    /// The error that Consul reports for an operation of a transaction before it runs the transaction, for example
    /// because of a lock delay.
    fn precheck(&self, op: &TxnOp) -> Option<String> {
        match op {
            TxnOp::Kv(op) if op.key.is_empty() && op.verb != KvVerb::DeleteTree => Some("Must provide key".into()),
            TxnOp::Kv(op) if matches!(op.verb, KvVerb::Lock { .. }) && self.is_lock_delayed(&op.key) => {
                Some(format!("failed to lock key {:?} due to lock delay", op.key))
            }
            TxnOp::Node { verb, node } if verb.is_write() && node.name.is_empty() => Some("Must provide node".into()),
            TxnOp::Service { verb, service, .. }
                if verb.is_write() && service.name.is_empty() && !service.id.is_empty() =>
            {
                Some("Must provide service name with ID".into())
            }
            TxnOp::Kv(_)
            | TxnOp::Node { .. }
            | TxnOp::Service { .. }
            | TxnOp::Check { .. }
            | TxnOp::Config(_)
            | TxnOp::Invalid(_) => None,
        }
    }

    fn try_op(&mut self, op: &TxnOp) -> OpResult {
        match op {
            TxnOp::Kv(op) => self.kv_op(op),
            TxnOp::Node { verb, node } => self.node_op(*verb, node),
            TxnOp::Service { verb, node, service } => self.service_op(*verb, node, service),
            TxnOp::Check { verb, check } => self.check_op(*verb, check),
            TxnOp::Config(op) => self.config_op(op),
            TxnOp::Invalid(what) => Err(what.clone()),
        }
    }

    fn kv_op(&mut self, op: &KvOp) -> OpResult {
        if !op.verb.is_write() {
            return self.state.read_kv(op);
        }
        let key = &op.key;
        if !self.kv_write(op).map_err(text)? {
            return Err(if let KvVerb::Lock { .. } = op.verb {
                format!("failed to lock key {key:?}, lock is already held")
            } else if let KvVerb::Unlock { .. } = op.verb {
                format!("failed to unlock key {key:?}, lock isn't held, or is held by another session")
            } else {
                format!("failed to {} key {key:?}, {StaleIndex}", if op.verb.is_delete() { "delete" } else { "set" })
            });
        }
        if op.verb.is_delete() {
            return Ok(vec![]);
        }
        Ok(self.state.kv.entries.get(key).map(|entry| without_value(key, entry)).into_iter().collect())
    }

    fn node_op(&mut self, verb: CatalogVerb, node: &Node) -> OpResult {
        let stale = |what: &str| Err(format!("failed to {what} node {:?}, {StaleIndex}", node.name));
        let modify_index = self.state.nodes.get(&node.name).map(|node| node.modify_index);
        match verb {
            CatalogVerb::Get => return self.state.read_node(node),
            CatalogVerb::Cas { index } if index != modify_index.unwrap_or(0) => return stale("set"),
            CatalogVerb::DeleteCas { index } if Some(index) != modify_index => return stale("delete"),
            CatalogVerb::Set | CatalogVerb::Cas { .. } => {
                self.put_node(node).map_err(text)?;
                return self.state.read_node(node);
            }
            CatalogVerb::Delete | CatalogVerb::DeleteCas { .. } => self.remove_node(&node.name),
        }
        Ok(vec![])
    }

    /// Reads, writes or deletes a service instance in a transaction. Returns the stored instance, or nothing after a
    /// deletion. A compare-and-set with index 0 requires that the instance does not exist.
    fn service_op(&mut self, verb: CatalogVerb, node: &NodeName, service: &Service) -> OpResult {
        let mut service = service.clone();
        if service.id.is_empty() {
            service.id = service.name.as_str().into();
        }
        let id = &service.id.clone();

        let stale = |what: &str| Err(format!("failed to {what} service {id:?} on node {node:?}, {StaleIndex}"));
        let modify_index = self.state.services.get(&(node.clone(), id.clone())).map(|service| service.modify_index);
        match verb {
            CatalogVerb::Get => {}
            CatalogVerb::Cas { index } if index != modify_index.unwrap_or(0) => return stale("set"),
            CatalogVerb::DeleteCas { index } if Some(index) != modify_index => return stale("delete"),
            CatalogVerb::Set | CatalogVerb::Cas { .. } => {
                if !self.state.nodes.contains_key(node) {
                    return Err("Missing node registration".into());
                }
                self.state.check_namespace(&service)?;
                self.put_service(node, service);
            }
            CatalogVerb::Delete | CatalogVerb::DeleteCas { .. } => {
                self.remove_service(node, id);
                return Ok(vec![]);
            }
        }

        self.state.read_service(node, id)
    }

    /// Reads, writes or deletes a health check in a transaction. Returns the stored check, or nothing after a deletion.
    /// A compare-and-set with index 0 requires that the check does not exist.
    fn check_op(&mut self, verb: CatalogVerb, check: &Check) -> OpResult {
        let mut check = check.clone();
        if check.id.is_empty() {
            check.id = check.name.as_str().into();
        }
        let node = &check.node.clone();
        let id = &check.id.clone();

        let stale = |what: &str| Err(format!("failed to {what} check {id:?} on node {node:?}, {StaleIndex}"));
        let modify_index = self.state.checks.get(&(node.clone(), id.clone())).map(|check| check.modify_index);
        match verb {
            CatalogVerb::Get => {}
            CatalogVerb::Cas { index } if index != modify_index.unwrap_or(0) => return stale("set"),
            CatalogVerb::DeleteCas { index } if Some(index) != modify_index => return stale("delete"),
            CatalogVerb::Set | CatalogVerb::Cas { .. } => {
                if !self.state.nodes.contains_key(node) {
                    return Err("Missing node registration".into());
                }
                // `false`: overwrite the stored status and output too.
                self.put_check(check, false).map_err(text)?;
            }
            CatalogVerb::Delete | CatalogVerb::DeleteCas { .. } => {
                self.remove_check(node, id);
                return Ok(vec![]);
            }
        }

        self.state.read_check(node, id)
    }

    /// Mutant M10, a deliberate bug for tests: runs the operations of a transaction in the order of a hash map, which
    /// differs between servers.
    #[allow(clippy::disallowed_types)]
    fn in_no_order(&mut self, ops: &[TxnOp]) -> TxnOutcome {
        let ops: std::collections::HashMap<usize, &TxnOp> = ops.iter().enumerate().collect();
        gather(ops.values().map(|op| self.try_op(op)))
    }
}

fn text(error: ApplyError) -> String {
    error.to_string()
}
