//! The ledger of xDS acknowledgements for the HTTP API, with each proxy's health from the catalog.

use std::sync::Arc;

use serde_json::{Value, json};
use weft_api::host::ProxyLedger;
use weft_model::health::CheckStatus;
use weft_state::{StateView, Store};
use weft_xds::ledger::{Ledger, ProxyRecord};

/// See [`ProxyLedger`].
pub(crate) struct LedgerView {
    pub(crate) ledger: Ledger,
    pub(crate) store: Arc<Store>,
}

impl ProxyLedger for LedgerView {
    fn proxies(&self) -> Value {
        let state = self.store.current();
        let view = StateView::new(&state);
        let shown = self.ledger.list().into_iter().map(|record| {
            let health = health(&view, &record);
            let mut shown = json!(record);
            shown["health"] = json!(health);
            shown
        });
        shown.collect()
    }
}

/// The worst status of the checks of the proxy and its node; `None`: the proxy is not in the catalog.
fn health(view: &StateView<'_>, ProxyRecord { identity, .. }: &ProxyRecord) -> Option<CheckStatus> {
    let (node, service) = (identity.node_name.as_str().into(), identity.node.as_str().into());
    let checks = view.instance(&node, &service)?.checks.into_iter();
    Some(checks.map(|check| check.value.status).max().unwrap_or(CheckStatus::Passing))
}
