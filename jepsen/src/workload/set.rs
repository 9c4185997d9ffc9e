//! Workload W2: sets. Every element is added once, as a separate key or by compare-and-set to a shared list. At the end
//! all elements are read from every server. Separate keys are also looked up soon after they were added, because servers
//! that have lost writes may not be running at the end.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::RngExt;
use serde_json::Value;

use super::session::Session;
use super::spec::{Concurrency, Step, Workload};
use super::store::{Entry, Guard, Mode, Store};

/// The number of elements after which a shared list is replaced, so that reads stay cheap.
const LIST_LEN: usize = 200;

/// The number of later elements that are acknowledged before an element is looked up. So the last elements before an
/// outage are looked up after it.
const LOOKUP_LAG: usize = 50;

/// The workload `set`, on the KV store of the system under test.
pub struct SetWorkload {
    store: Box<dyn Store>,
    concurrency: Concurrency,
    next: AtomicU64,
    list: AtomicU64,
    /// The acknowledged separate keys that have not been looked up, oldest first.
    unconfirmed: Mutex<VecDeque<Added>>,
}

/// An element, and the server that has acknowledged it.
struct Added {
    element: u64,
    server: String,
}

impl SetWorkload {
    /// Creates the workload `set`.
    #[must_use]
    pub fn new(store: Box<dyn Store>) -> Self {
        let concurrency = Concurrency { workers: 6, pause: Duration::from_millis(40) };
        Self { store, concurrency, next: AtomicU64::new(1), list: AtomicU64::new(0), unconfirmed: Mutex::default() }
    }

    async fn add_own(&self, session: &mut Session) {
        let element = self.next.fetch_add(1, Ordering::Relaxed);
        let pending = session.invoke("set.add", "own", Value::from(element));
        let completion = self.store.put(session, &own_key(element), element.to_string(), Guard::Always).await;

        if completion.end(session, pending, |done| Value::from(*done)) == Some(true) {
            self.unconfirmed.lock().push_back(Added { element, server: session.server().to_owned() });
            self.look_up_oldest(session).await;
        }
    }

    async fn look_up_oldest(&self, session: &mut Session) {
        let Some(added) = self.take_due(session) else { return };
        let element = added.element;

        let pending = session.invoke("set.contains", "own", Value::from(element));
        let completion = self.store.get(session, &own_key(element), Mode::Default).await;
        if completion.end(session, pending, |found| Value::from(found.is_some())).is_none() {
            self.unconfirmed.lock().push_front(added);
        }
    }

    /// The oldest element of the worker's datacenter, since each datacenter has a KV store of its own.
    fn take_due(&self, session: &Session) -> Option<Added> {
        let mut unconfirmed = self.unconfirmed.lock();
        if unconfirmed.len() <= LOOKUP_LAG {
            return None;
        }

        let oldest = unconfirmed.iter().position(|added| session.shares_datacenter_with(&added.server))?;
        unconfirmed.remove(oldest)
    }

    async fn add_shared(&self, session: &mut Session) {
        let list = self.list.load(Ordering::Relaxed);
        let key = format!("set/shared/{list}");
        let Some(found) = self.store.get(session, &key, Mode::Default).await.ok().cloned() else {
            session.new_process();
            return;
        };
        let before = found.as_ref().map_or("", |entry| entry.value.as_str());
        let len = before.split_terminator(' ').count();
        if len >= LIST_LEN {
            // The first worker that finds the list full starts a new one. If two do so at once, the
            // compare-and-exchange of one fails without harm.
            let _ = self.list.compare_exchange(list, list + 1, Ordering::Relaxed, Ordering::Relaxed);
            return;
        }
        let element = self.next.fetch_add(1, Ordering::Relaxed);
        let guard = found.as_ref().map_or(Guard::Absent, |entry| Guard::At(entry.version));
        let pending = session.invoke("set.add", "shared", Value::from(element));
        let completion = self.store.put(session, &key, format!("{before}{element} "), guard).await;
        completion.end(session, pending, |done| Value::from(*done));
    }

    async fn read_all(&self, session: &mut Session, what: &str, mode: Mode) -> bool {
        let pending = session.invoke("set.read", what, Value::from(mode.name()));
        let completion = self.store.list(session, &format!("set/{what}/"), mode).await;
        completion.end(session, pending, |entries| show(entries)).is_some()
    }
}

fn own_key(element: u64) -> String {
    format!("set/own/{element}")
}

/// All elements of a set in the order of the response, including duplicates. Text that is not a number stays text.
fn show(entries: &[Entry]) -> Value {
    let words = entries.iter().flat_map(|entry| entry.value.split_terminator(' '));
    words.map(|word| word.parse::<u64>().map_or_else(|_| Value::from(word), Value::from)).collect()
}

impl Workload for SetWorkload {
    fn name(&self) -> &'static str {
        "set"
    }

    fn concurrency(&self) -> Concurrency {
        self.concurrency
    }

    fn step<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<Step>> {
        Box::pin(async move {
            if session.rng.random_bool(0.7) {
                self.add_own(session).await;
            } else {
                self.add_shared(session).await;
            }
            Ok(Step::Next)
        })
    }

    fn finish<'a>(&'a self, session: &'a mut Session) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            for what in ["own", "shared"] {
                for mode in [Mode::Default, Mode::Stale] {
                    if !self.read_all(session, what, mode).await {
                        self.read_all(session, what, mode).await;
                    }
                }
            }
            Ok(())
        })
    }
}
