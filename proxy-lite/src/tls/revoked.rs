//! The holders whose certificates are revoked. The control plane lists them after the roots of a trust bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use weft_names::holder::REVOKED_LINE;

/// The flags of the endpoints that have a connection, by their trust domain and holder.
static ENDPOINTS: Mutex<BTreeMap<String, Weak<AtomicBool>>> = Mutex::new(BTreeMap::new());

/// The trust domains and holders in a trust bundle. The open connections to such endpoints pass no further byte.
pub(super) fn read(bundle: &[u8]) -> BTreeSet<String> {
    let text = String::from_utf8_lossy(bundle);
    let endpoints = ENDPOINTS.lock();
    let revoked =
        BTreeSet::from_iter(text.lines().filter_map(|line| line.strip_prefix(REVOKED_LINE)).map(str::to_owned));
    revoked
        .iter()
        .filter_map(|holder| endpoints.get(holder)?.upgrade())
        .for_each(|flag| flag.store(true, Ordering::Relaxed));
    revoked
}

/// Tells a connection to an endpoint that the endpoint's certificate was revoked.
#[derive(Default)]
pub(super) struct Revocable(Option<Arc<AtomicBool>>);

impl Revocable {
    pub(super) fn of(holder: Option<&String>) -> Self {
        let Some(holder) = holder else { return Self(None) };
        let mut endpoints = ENDPOINTS.lock();
        Self(endpoints.get(holder).and_then(Weak::upgrade).or_else(|| {
            let flag = Arc::default();
            endpoints.retain(|_, known| known.strong_count() > 0);
            endpoints.insert(holder.clone(), Arc::downgrade(&flag));
            Some(flag)
        }))
    }

    pub(super) fn check(&self) -> io::Result<()> {
        if self.0.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed)) {
            Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the certificate of the endpoint is revoked"))
        } else {
            Ok(())
        }
    }
}
