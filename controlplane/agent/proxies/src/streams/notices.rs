//! Notices about settings that a proxy's configuration ignores or applies differently, for the ledger and the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weft_mesh::{Notice, ProxyId};
use weft_xds::source;

/// How many proxies an update checks for their registration, on average.
const CHECKS_PER_UPDATE: usize = 16;

/// The notices about ignored settings in an xDS stream's latest resource set; `None` before the first set. Cheap to
/// clone.
#[derive(Clone, Default)]
pub(super) struct Notices(Arc<Mutex<Option<Vec<Notice>>>>);

impl Notices {
    /// Replaces the notices of an xDS stream, and returns whether they changed.
    pub(super) fn replace(&self, notices: Vec<Notice>) -> bool {
        let mut known = self.0.lock();
        let changed = known.as_ref() != Some(&notices);
        *known = Some(notices);
        changed
    }

    /// A function for the ledger of xDS acknowledgements that returns a proxy's notices.
    pub(super) fn reader(&self) -> source::Notices {
        let notices = Arc::clone(&self.0);
        Arc::new(move || notices.lock().clone().unwrap_or_default())
    }
}

/// The notices about ignored proxy settings that were logged. A notice is logged once, even if several proxies have it.
#[derive(Default)]
pub(super) struct LoggedNotices(Mutex<Table>);

#[derive(Default)]
struct Table {
    /// The updates since the last search for deregistered proxies.
    updates: usize,
    by_proxy: BTreeMap<ProxyId, Vec<Notice>>,
    /// The number of proxies with each notice.
    holders: BTreeMap<Notice, usize>,
}

impl LoggedNotices {
    /// Replaces the notices about a proxy's ignored settings, and logs those that no proxy had before. Also removes
    /// proxies that are no longer registered, because their streams may have ended earlier.
    pub(super) fn update(&self, proxy: &ProxyId, notices: Vec<Notice>, is_registered: impl Fn(&ProxyId) -> bool) {
        let mut table = self.0.lock();
        table.updates += 1;
        if table.updates * CHECKS_PER_UPDATE >= table.by_proxy.len() {
            table.updates = 0;
            let deregistered: Vec<_> = table.by_proxy.keys().filter(|known| !is_registered(known)).cloned().collect();
            for proxy in deregistered {
                table.update(&proxy, Vec::new());
            }
        }

        for notice in table.update(proxy, notices) {
            tracing::warn!(proxy = proxy.id.as_str(), "{notice}");
        }
    }
}

impl Table {
    /// Replaces the notices about a proxy's ignored settings, and returns those that no proxy had just before this
    /// call. `holders` counts the proxies that have each notice.
    fn update(&mut self, proxy: &ProxyId, notices: Vec<Notice>) -> Vec<Notice> {
        let former = self.by_proxy.remove(proxy).unwrap_or_default();

        let mut fresh = Vec::new();
        for notice in notices.iter().filter(|notice| !former.contains(notice)) {
            let holders = self.holders.entry(notice.clone()).or_default();
            *holders += 1;
            if *holders == 1 {
                fresh.push(notice.clone());
            }
        }

        for notice in former.iter().filter(|notice| !notices.contains(notice)) {
            if let Some(holders) = self.holders.get_mut(notice) {
                *holders -= 1;
                if *holders == 0 {
                    self.holders.remove(notice);
                }
            }
        }

        if !notices.is_empty() {
            self.by_proxy.insert(proxy.clone(), notices);
        }
        fresh
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_is_new_until_one_proxy_has_it_and_again_after_none_has_it() {
        let mut table = Table::default();
        let proxy = |id: &str| ProxyId { node: "n1".into(), id: id.into() };
        let [one, two] = ["one", "two"].map(|about| Notice::new(about, "why"));
        let both = || vec![one.clone(), two.clone()];
        assert_eq!(table.update(&proxy("a"), both()), both());
        assert_eq!(table.update(&proxy("a"), both()), []);
        assert_eq!(table.update(&proxy("b"), vec![one.clone()]), []);
        assert_eq!(table.update(&proxy("a"), Vec::new()), []);
        assert_eq!(table.update(&proxy("a"), both()), std::slice::from_ref(&two), "b still has the first notice");
        table.update(&proxy("a"), Vec::new());
        table.update(&proxy("b"), Vec::new());
        assert!(table.by_proxy.is_empty() && table.holders.is_empty());
    }
}
