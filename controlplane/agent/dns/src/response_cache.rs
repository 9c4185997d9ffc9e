//! Caches recent DNS responses over UDP.
//!
//! A response about a service depends on the bytes of the request, the settings, the read permissions and one part of
//! the state ([`Basis`]). While these are unchanged, and for at most one second, the response is repeated without a
//! lookup. Service instances have a random order, so several responses to each request are cached and used in turn to
//! balance the load.

use std::collections::HashMap;
use std::sync::Arc;

use weft_model::Topic;
use weft_model::acl::Authorizer;

use crate::settings::Settings;

/// The number of responses that are cached for one DNS request if the service's instances are in random order.
const ORDERS: usize = 64;

/// The maximum size of a [`ResponseCache`] in bytes. The cache is cleared when it is exceeded.
pub(crate) const SIZE_MAX: usize = 1 << 20;

/// The approximate memory in bytes that each cached DNS request and each cached response needs besides its own bytes.
const OVERHEAD: usize = 128;

/// What a cached DNS response depends on besides the request and the state.
pub(crate) struct Context {
    pub(crate) settings: Arc<Settings>,
    /// The read permissions; `None` if there are no restrictions.
    pub(crate) authorizer: Option<Arc<Authorizer>>,
    /// The serial number of the SOA record, which changes every second.
    pub(crate) serial: u32,
}

/// What a cached DNS response depends on besides the request.
pub(crate) struct Basis {
    pub(crate) context: Context,
    pub(crate) topic: Topic,
    /// The log index of the last change to the part of the state that `topic` names.
    pub(crate) changed: u64,
    /// Whether the response lists the service instances in random order.
    pub(crate) is_random: bool,
}

impl Basis {
    /// Whether a cached response is still valid. `changed` is the log index at which its topic last changed, and `now`
    /// has the current settings and permissions.
    pub(crate) fn is_unchanged(&self, changed: u64, now: &Context) -> bool {
        let authorizer = |context: &Context| context.authorizer.as_ref().map(Arc::as_ptr);
        self.changed == changed
            && self.context.serial == now.serial
            && Arc::ptr_eq(&self.context.settings, &now.settings)
            && authorizer(&self.context) == authorizer(now)
    }

    const fn orders(&self) -> usize {
        if self.is_random { ORDERS } else { 1 }
    }
}

/// The cached responses to one DNS request.
struct Entry {
    basis: Basis,
    responses: Vec<Vec<u8>>,
    next: usize,
}

/// The cached DNS responses of one task that reads UDP datagrams.
#[derive(Default)]
pub(crate) struct ResponseCache {
    /// The cached responses by DNS request, without the request's id.
    entries: HashMap<Box<[u8]>, Entry>,
    size: usize,
}

impl ResponseCache {
    /// Returns one of the cached responses to this DNS request, in turn, with the request's id. `None` if too few
    /// responses with different orders of instances are cached, or if `holds` finds that they are outdated.
    pub(crate) fn get(&mut self, request: &[u8], holds: impl FnOnce(&Basis) -> bool) -> Option<&[u8]> {
        let (id, key) = request.split_first_chunk::<2>()?;
        let entry = self.entries.get_mut(key)?;
        if entry.responses.len() < entry.basis.orders() || !holds(&entry.basis) {
            return None;
        }
        entry.next = (entry.next + 1) % entry.responses.len();
        let response = &mut entry.responses[entry.next];
        response.get_mut(..2)?.copy_from_slice(id);
        Some(response)
    }

    /// The size of the cache in bytes.
    #[cfg(test)]
    pub(crate) fn size(&self) -> usize {
        let sum: usize = self.entries.iter().map(|(key, entry)| entry.size(key)).sum();
        assert_eq!(sum, self.size);
        sum
    }

    /// Caches a response to this DNS request.
    pub(crate) fn insert(&mut self, request: &[u8], response: Vec<u8>, basis: Basis) {
        let Some(key) = request.get(2..) else { return };
        let size = response.len() + OVERHEAD;
        if self.size + size + key.len() > SIZE_MAX {
            *self = Self::default();
        }

        if let Some(entry) = self.entries.get_mut(key)
            && entry.basis.is_unchanged(basis.changed, &basis.context)
        {
            entry.responses.push(response);
        } else {
            let old = self.entries.insert(key.into(), Entry { basis, responses: vec![response], next: 0 });
            let freed = old.map_or(0, |old| old.size(key));
            self.size = self.size + key.len() + OVERHEAD - freed;
        }
        self.size += size;
    }
}

impl Entry {
    fn size(&self, key: &[u8]) -> usize {
        let responses: usize = self.responses.iter().map(|response| response.len() + OVERHEAD).sum();
        responses + key.len() + OVERHEAD
    }
}
