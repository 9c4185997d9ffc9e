//! The hash table that all worker threads use for the endpoints of one priority. An ejection needs a new table, and a
//! large ring takes up to a second, so another thread builds that one.

use std::sync::Arc;

use parking_lot::Mutex;

use super::hash_table::HashTable;

/// The largest table that a worker thread builds itself. The default tables of both policies are smaller.
const INLINE_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(super) struct SharedTable(Arc<Mutex<Option<Built>>>);

#[derive(Debug)]
struct Built {
    members: Vec<usize>,
    table: Arc<HashTable>,
    is_being_replaced: bool,
}

pub(super) enum Table {
    Current(Arc<HashTable>),
    /// The table of other endpoints, which serves until the next one is built.
    Outdated(Arc<HashTable>),
}

impl SharedTable {
    /// The table of these endpoints, which `build` makes if necessary.
    pub(super) fn get(&self, members: Vec<usize>, build: impl FnOnce(&[usize]) -> HashTable + Send + 'static) -> Table {
        let built = |members: Vec<usize>| Built { table: Arc::new(build(&members)), members, is_being_replaced: false };
        match &mut *self.0.lock() {
            Some(last) if last.members == members => Table::Current(Arc::clone(&last.table)),
            Some(last) if last.table.len() > INLINE_MAX => {
                let shared = Arc::clone(&self.0);
                let replace = move || {
                    let next = built(members);
                    *shared.lock() = Some(next);
                };
                last.is_being_replaced = last.is_being_replaced || std::thread::Builder::new().spawn(replace).is_ok();
                Table::Outdated(Arc::clone(&last.table))
            }
            last => Table::Current(Arc::clone(&last.insert(built(members)).table)),
        }
    }
}
