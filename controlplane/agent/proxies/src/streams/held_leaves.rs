//! When the leaves of a proxy are valid, so that the ledger does not call a proxy in step whose handshakes fail.

use std::collections::BTreeSet;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use weft_mesh::ProxyId;
use weft_model::{Timestamp, rfc3339};
use weft_xds::source;

/// What this server knows about some leaves of a proxy. Clones share the value.
#[derive(Clone, Default)]
pub(super) struct HeldLeaves(Arc<Mutex<Held>>);

#[derive(Default)]
enum Held {
    #[default]
    Unknown,
    /// The first leaf could not be issued.
    Lacking,
    /// All leaves are valid during this time.
    /// With the IDs of their roots.
    Valid(Range<Timestamp>, Arc<BTreeSet<String>>),
}

impl HeldLeaves {
    /// Replaces the leaves by those with these validities.
    pub(super) fn set(&self, leaves: impl IntoIterator<Item = (Range<Timestamp>, String)>) {
        let (validities, roots): (Vec<_>, Vec<_>) = leaves.into_iter().unzip();
        let common = validities.into_iter().reduce(|one, other| one.start.max(other.start)..one.end.min(other.end));
        *self.0.lock() = common.map_or(Held::Unknown, |time| Held::Valid(time, Arc::new(BTreeSet::from_iter(roots))));
    }

    /// Records that a leaf could not be issued. A proxy that has one keeps it.
    pub(super) fn note_failure(&self) {
        let mut held = self.0.lock();
        if matches!(*held, Held::Unknown) {
            *held = Held::Lacking;
        }
    }

    /// A function for the ledger that returns the first fault of these leaves, and the IDs of their roots.
    pub(super) fn reader(groups: [Self; 2]) -> source::CertificateFault {
        Arc::new(move || {
            let now = weft_host::now();
            let root_ids = groups
                .iter()
                .filter_map(Self::root_ids)
                .reduce(|one, other| Arc::new(one.union(&other).cloned().collect()));
            (groups.iter().find_map(|leaves| leaves.fault(now)), root_ids.unwrap_or_default())
        })
    }

    fn root_ids(&self) -> Option<Arc<BTreeSet<String>>> {
        match &*self.0.lock() {
            Held::Valid(_, ids) => Some(Arc::clone(ids)),
            Held::Unknown | Held::Lacking => None,
        }
    }

    fn fault(&self, now: Timestamp) -> Option<String> {
        match &*self.0.lock() {
            Held::Lacking => Some("its certificate could not be issued".to_owned()),
            Held::Valid(time, _) if time.end <= now => {
                Some(format!("its certificate expired at {}", rfc3339(time.end)))
            }
            Held::Valid(time, _) if now < time.start => {
                Some(format!("its certificate is not valid before {}", rfc3339(time.start)))
            }
            Held::Unknown | Held::Valid(..) => None,
        }
    }
}

/// The leaves of the proxies with their own keys, which get them beside their xDS streams. An entry lasts for as long as
/// its proxy has a stream of either kind.
#[derive(Default)]
pub(super) struct OwnLeaves(Mutex<HashMap<ProxyId, Weak<Mutex<Held>>>>);

impl OwnLeaves {
    pub(super) fn of(&self, proxy: &ProxyId) -> HeldLeaves {
        let mut table = self.0.lock();
        if let Some(held) = table.get(proxy).and_then(Weak::upgrade) {
            return HeldLeaves(held);
        }
        if table.len() == table.capacity() {
            table.retain(|_, held| held.strong_count() > 0);
            // Room for as many again, so that the next search for ended entries is far away.
            let kept = table.len();
            table.reserve(kept);
        }
        let new = HeldLeaves::default();
        table.insert(proxy.clone(), Arc::downgrade(&new.0));
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reader_returns_the_current_roots_of_both_groups() {
        let groups = [HeldLeaves::default(), HeldLeaves::default()];
        let read = HeldLeaves::reader(groups.clone());
        assert!(read().1.is_empty());

        for (group, root, expected) in [(1, "a", vec!["a"]), (0, "b", vec!["a", "b"]), (1, "b", vec!["b"])] {
            groups[group].set([(Timestamp(0)..Timestamp(i64::MAX), root.to_owned())]);
            let (fault, roots) = read();
            assert_eq!(fault, None);
            assert_eq!(Vec::from_iter(roots.iter().map(String::as_str)), expected);
        }
    }
}
