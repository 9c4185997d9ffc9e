//! The holders whose certificates are revoked. The control plane lists them after the roots of a trust bundle.
//!
//! A bundle has only the holders that the proxy's rules would admit, and arrives before these rules. So a holder that
//! leaves the bundle stays refused for a while, until the rule that admitted it has gone too.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use weft_names::holder::{REVOKED_LINE, REVOKED_LIST, SHORT_LENGTH};

/// How long a holder stays refused after it has left a bundle.
const KEPT: Duration = Duration::from_secs(3600);
/// The same if the system clock has skipped that time, as after a suspend.
const KEPT_MIN: Duration = Duration::from_secs(30);

/// The flags of the endpoints that have a connection, by their trust domain and holder.
static ENDPOINTS: Mutex<BTreeMap<String, Weak<AtomicBool>>> = Mutex::new(BTreeMap::new());

/// The revoked holders of one trust bundle, in their short form and by trust domain.
#[derive(Debug, Default)]
pub(super) struct Revoked {
    /// Sorted.
    listed: BTreeMap<String, Vec<u64>>,
    /// Those that only former versions of the bundle had. Connections keep their version, so all versions share these.
    former: Vec<Arc<Departed>>,
}

/// The holders of a trust domain that one update has removed.
#[derive(Debug)]
struct Departed {
    domain: String,
    /// Sorted.
    holders: Vec<u64>,
    at: Moment,
}

/// A reading of both clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    monotonic: Instant,
    system: SystemTime,
}

impl Moment {
    pub(super) fn now() -> Self {
        Self { monotonic: Instant::now(), system: SystemTime::now() }
    }
}

impl Departed {
    fn is_refused(&self, now: Moment) -> bool {
        let kept = if now.system < self.at.system + KEPT { KEPT } else { KEPT_MIN };
        now.monotonic < self.at.monotonic + kept
    }
}

impl Revoked {
    /// Adds the holders after some roots. The open connections to such endpoints pass no further byte.
    pub(super) fn read(&mut self, bundle: &[u8]) {
        for line in String::from_utf8_lossy(bundle).lines() {
            if let Some((domain, list)) = line.strip_prefix(REVOKED_LIST).and_then(|rest| rest.split_once(' ')) {
                let holders = (0..list.len()).step_by(SHORT_LENGTH).filter_map(|start| short(list.get(start..)?));
                self.listed.entry(domain.to_owned()).or_default().extend(holders);
            } else if let Some((domain, holder)) = line.strip_prefix(REVOKED_LINE).and_then(split) {
                self.listed.entry(domain.to_owned()).or_default().push(holder);
            }
        }
        for holders in self.listed.values_mut() {
            holders.sort_unstable();
        }

        let now = Moment::now();
        for (holder, flag) in ENDPOINTS.lock().iter() {
            if self.contains(holder, now)
                && let Some(flag) = flag.upgrade()
            {
                flag.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Keeps refusing the holders of the bundle that this one replaces.
    pub(super) fn inherit(&mut self, replaced: &Self, now: Moment) {
        self.former = replaced.former.iter().filter(|departed| departed.is_refused(now)).cloned().collect();

        for (domain, holders) in &replaced.listed {
            let holders: Vec<u64> = holders.iter().copied().filter(|holder| !self.lists(domain, *holder)).collect();
            if !holders.is_empty() {
                self.former.push(Arc::new(Departed { domain: domain.clone(), holders, at: now }));
            }
        }
    }

    /// Whether a holder, which follows its trust domain and a space, is refused.
    pub(super) fn contains(&self, holder: &str, now: Moment) -> bool {
        let Some((domain, holder)) = split(holder) else { return false };
        let mut former = self.former.iter().filter(|departed| departed.domain == domain && departed.is_refused(now));
        self.lists(domain, holder) || former.any(|departed| departed.holders.binary_search(&holder).is_ok())
    }

    fn lists(&self, domain: &str, holder: u64) -> bool {
        self.listed.get(domain).is_some_and(|holders| holders.binary_search(&holder).is_ok())
    }
}

fn split(text: &str) -> Option<(&str, u64)> {
    let (domain, holder) = text.split_once(' ')?;
    Some((domain, short(holder)?))
}

fn short(digits: &str) -> Option<u64> {
    u64::from_str_radix(digits.get(..SHORT_LENGTH)?, 16).ok()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_outlasts_its_place_in_the_bundle() {
        let holder = |digit: &str| format!("t.consul {}", digit.repeat(32));
        let text =
            format!("{REVOKED_LIST}t.consul {}{}\n{REVOKED_LINE}{}\n", "b".repeat(16), "c".repeat(16), holder("a"));
        let now = Moment::now();
        let mut bundle = Revoked::default();
        bundle.read(text.as_bytes());

        for _ in 0..3 {
            assert_eq!(
                ["a", "b", "c", "d"].map(|digit| bundle.contains(&holder(digit), now)),
                [true, true, true, false]
            );
            assert!(!bundle.contains(&format!("other-{}", holder("a")), now));

            let replaced = std::mem::take(&mut bundle);
            bundle.inherit(&replaced, now);
        }

        let none = Duration::ZERO;
        for (monotonic, system, is_kept) in
            [(KEPT_MIN, KEPT_MIN, true), (none, KEPT, true), (KEPT_MIN, KEPT, false), (KEPT, none, false)]
        {
            let later = Moment { monotonic: now.monotonic + monotonic, system: now.system + system };
            let mut last = Revoked::default();
            last.inherit(&bundle, later);
            assert_eq!([bundle.contains(&holder("a"), later), !last.former.is_empty()], [is_kept; 2]);
        }
    }

    #[test]
    fn a_revocation_aborts_all_open_connections_to_its_holder_and_no_others() {
        let holder = |digit: &str| format!("open.consul {}", digit.repeat(32));
        let connections = ["a", "b", "a"].map(|digit| Revocable::of(Some(&holder(digit))));
        let without_holder = Revocable::of(None);
        let errors = || connections.each_ref().map(|connection| connection.check().err().map(|error| error.kind()));
        assert_eq!(errors(), [None; 3]);

        Revoked::default()
            .read(format!("{REVOKED_LINE}{}\n{REVOKED_LINE}other-{}\n", holder("a"), holder("b")).as_bytes());

        let aborted = Some(io::ErrorKind::ConnectionAborted);
        assert_eq!(errors(), [aborted, None, aborted]);
        assert!(without_holder.check().is_ok());
    }

    #[test]
    fn an_endpoint_without_connections_is_forgotten() {
        let holders = ["a", "b"].map(|digit| format!("closed.consul {}", digit.repeat(32)));
        drop(Revocable::of(Some(&holders[0])));
        let _open = Revocable::of(Some(&holders[1]));

        assert_eq!(holders.map(|holder| ENDPOINTS.lock().contains_key(&holder)), [false, true]);
    }
}
