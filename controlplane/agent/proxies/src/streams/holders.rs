//! The token with which each registered proxy has last opened a stream. A proxy whose token is deleted cannot connect any
//! more, so only this table can tell that its certificate is revoked.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weft_host::ProxyHolder;
use weft_mesh::ProxyId;
use weft_model::revocation::Holder;
use weft_model::{NodeName, ServiceId};
use weft_state::{State, StateView};

/// Clones share the table.
#[derive(Clone, Default)]
pub(super) struct Holders(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    by_proxy: BTreeMap<ProxyId, ProxyHolder>,
    /// The number of rows after deregistered proxies were last dropped.
    swept_len: usize,
}

impl Holders {
    pub(super) fn opened(&self, proxy: &ProxyId, holder: Holder, state: &State) {
        let mut table = self.0.lock();
        if table.by_proxy.len() > 2 * table.swept_len {
            let view = StateView::untracked(state);
            table.by_proxy.retain(|known, _| view.own_service(&known.node, &known.id).is_some());
            table.swept_len = table.by_proxy.len();
        }
        table.by_proxy.insert(proxy.clone(), ProxyHolder { holder, opened_at: state.index(), refused_at: None });
    }

    pub(super) fn refused(&self, proxy: &ProxyId) {
        if let Some(row) = self.0.lock().by_proxy.get_mut(proxy) {
            row.refused_at.get_or_insert_with(weft_host::now);
        }
    }

    /// Answers [`weft_host::PROXY_HOLDERS`].
    pub(super) fn of(&self, proxies: Vec<(NodeName, ServiceId)>) -> Vec<Option<ProxyHolder>> {
        let table = self.0.lock();
        proxies.into_iter().map(|(node, id)| table.by_proxy.get(&ProxyId { node, id }).copied()).collect()
    }
}
