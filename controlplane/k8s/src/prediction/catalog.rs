//! The catalog's rows for the registration of a pod.

use serde_json::json;
use weft_model::catalog::{Node, Service, settle_ports};
use weft_model::txn::CatalogVerb;
use weft_model::{Faults, TxnOp};

use crate::catalog::Instance;

impl Instance {
    /// The operations that give a state this instance; `None` if the servers could not decode it.
    pub(crate) fn operations(&self, is_ready: bool) -> Option<[TxnOp; 3]> {
        let (node, id) = &self.slot;
        let mut service: Box<Service> = weft_codec::json::from_str(&self.service).ok()?;
        settle_ports(&mut service.port, &mut service.ports, true, &mut Faults::default());

        let check = json!({
            "node": node, "id": id, "name": id, "status": if is_ready { "passing" } else { "critical" },
            "service_id": id, "service_name": "", "kind": "", "definition_public": false,
        });

        let verb = CatalogVerb::Set;
        Some([
            TxnOp::Node {
                verb,
                node: Node { name: node.into(), address: "10.0.0.1".into(), ..Node::default() }.into(),
            },
            TxnOp::Service { verb, node: node.into(), service },
            TxnOp::Check { verb, check: weft_codec::json::from_value(&check).ok()? },
        ])
    }
}
