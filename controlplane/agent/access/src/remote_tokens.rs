//! Token resolution on client agents: asks a server and caches the answer for `acl.token_ttl`. While no server is
//! reachable, `acl.down_policy` applies.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use uuid::Uuid;
use weft_base::recent::Recent;
use weft_host::access::{DownPolicy, TokenLabel};
use weft_model::Timestamp;
use weft_model::acl::{Rules, SecretHash};
use weft_model::secret::Secret;

/// How long a token is not resolved again after the servers could not be queried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The maximum number of valid ACL tokens that a client agent caches, and of other ones.
const ENTRIES_MAX: usize = 4096;

/// How long an unused token stays cached. Only an answer of the servers drops it, so an outage may last longer.
const UNUSED_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);

/// The identity and the rules of a token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Known {
    pub accessor: Uuid,
    /// The rules of the token. If a part of them cannot be read, this is `None`, and the token grants nothing.
    pub rules: Option<Rules>,
    /// The token's expiration time, which also ends the use of a cached answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Timestamp>,
    /// Older servers send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<TokenLabel>,
}

/// The error of the transport through which a [`TokenSource`] asks the servers.
pub type ResolveError = Box<dyn std::error::Error + Send + Sync>;

/// Lets a client agent resolve ACL tokens on the servers.
pub trait TokenSource: Send + Sync {
    /// The accessor ID and rules of a token; `None`: the token is unknown.
    fn resolve(&self, token: Secret) -> BoxFuture<'static, Result<Option<Known>, ResolveError>>;
}

/// A client agent's cache of ACL tokens that the servers have resolved.
pub(super) struct RemoteTokens {
    token_source: Arc<dyn TokenSource>,
    ttl: Duration,
    down: DownPolicy,
    entries: Mutex<Entries>,
}

/// Valid tokens have their own table, so that requests with invented tokens cannot evict them.
#[derive(Default)]
struct Entries {
    valid: Recent<SecretHash, Entry, ENTRIES_MAX>,
    others: Recent<SecretHash, Entry, ENTRIES_MAX>,
}

struct Entry {
    /// The servers' answer for a token: `Some(None)` if the token is unknown, `None` if no server was reachable.
    answer: Option<Option<Known>>,
    until: Instant,
    used_at: Cell<Timestamp>,
}

impl Entries {
    fn get(&mut self, hash: &SecretHash) -> Option<&Entry> {
        self.valid.get(hash).or(self.others.get(hash))
    }

    fn remove(&mut self, hash: &SecretHash) -> Option<Entry> {
        self.valid.remove(hash).or_else(|| self.others.remove(hash))
    }

    fn insert(&mut self, hash: SecretHash, entry: Entry) {
        let table = if matches!(entry.answer, Some(Some(_))) { &mut self.valid } else { &mut self.others };
        table.insert(hash, entry);
    }
}

impl RemoteTokens {
    pub(super) fn new(token_source: Arc<dyn TokenSource>, ttl: Duration, down: DownPolicy) -> Self {
        Self { token_source, ttl, down, entries: Mutex::default() }
    }

    /// Asks the servers to resolve a token, unless the cached answer is still valid.
    pub(super) async fn prepare(&self, hash: SecretHash, token: Secret) {
        if let Some(entry) = self.entries.lock().get(&hash)
            && Instant::now() < entry.until
        {
            // After a jump of the clock, another request could otherwise drop the entry before this one has read it.
            entry.used_at.set(weft_host::now());
            return;
        }

        let answer = self.token_source.resolve(token).await;
        self.record(hash, answer, weft_host::now());
    }

    fn record(&self, hash: SecretHash, answer: Result<Option<Known>, ResolveError>, now: Timestamp) {
        let mut entries = self.entries.lock();
        let former = entries.remove(&hash);
        if former.is_none() && matches!(answer, Ok(Some(_))) {
            let oldest_kept = now.minus(UNUSED_KEPT);
            entries.valid.retain(|entry| entry.used_at.get() > oldest_kept);
        }

        let (answer, valid_for) = match answer {
            Ok(known) => (Some(known), self.ttl),
            Err(why) => {
                tracing::warn!("cannot resolve an ACL token on the servers: {why}");
                let extended = if self.down == DownPolicy::ExtendCache { former } else { None };
                (extended.and_then(|entry| entry.answer), RETRY_PAUSE)
            }
        };
        entries.insert(hash, Entry { answer, until: Instant::now() + valid_for, used_at: Cell::new(now) });
    }

    /// The servers' last answer for an ACL token, if there is one: `Some(None)` if the token is unknown.
    pub(super) fn known(&self, hash: &SecretHash) -> Option<Option<Known>> {
        self.entries.lock().get(hash).and_then(|entry| entry.answer.clone())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use futures::FutureExt;
    use futures::future::ready;

    use super::*;

    /// Simulated servers that know one ACL token, and that a test can make unreachable.
    #[derive(Default)]
    struct Servers {
        down: AtomicBool,
        asked: AtomicUsize,
    }

    impl TokenSource for Servers {
        fn resolve(&self, token: Secret) -> BoxFuture<'static, Result<Option<Known>, ResolveError>> {
            self.asked.fetch_add(1, Ordering::SeqCst);
            let known = (token.reveal() == "good").then(|| Known {
                accessor: uuid::Uuid::nil(),
                rules: None,
                expires: None,
                label: None,
            });
            ready(if self.down.load(Ordering::SeqCst) { Err("down".into()) } else { Ok(known) }).boxed()
        }
    }

    async fn ask(remote: &RemoteTokens, token: &str) -> Option<Option<Known>> {
        let secret = Secret::from(token);
        let hash = weft_state::secret_hash(&secret);
        remote.prepare(hash, secret).await;
        remote.known(&hash)
    }

    const TTL: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn an_answer_is_cached_for_its_ttl() {
        let servers = Arc::new(Servers::default());
        let remote = RemoteTokens::new(servers.clone(), TTL, DownPolicy::ExtendCache);
        for (wait, asked) in [(0, 1), (9, 1), (2, 2)] {
            tokio::time::advance(Duration::from_secs(wait)).await;
            assert!(ask(&remote, "good").await.unwrap().is_some());
            assert_eq!(servers.asked.load(Ordering::SeqCst), asked);
        }
        assert!(ask(&remote, "bad").await.unwrap().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_server_the_down_policy_applies() {
        for (down, extends) in [(DownPolicy::ExtendCache, true), (DownPolicy::Deny, false), (DownPolicy::Allow, false)]
        {
            let servers = Arc::new(Servers::default());
            let remote = RemoteTokens::new(servers.clone(), TTL, down);
            assert!(ask(&remote, "good").await.unwrap().is_some());
            servers.down.store(true, Ordering::SeqCst);
            assert!(ask(&remote, "good").await.unwrap().is_some(), "the cached answer is still valid");
            tokio::time::advance(TTL * 2).await;
            assert_eq!(ask(&remote, "good").await.flatten().is_some(), extends, "{down:?}");
            assert!(ask(&remote, "other").await.is_none(), "{down:?}");
            servers.down.store(false, Ordering::SeqCst);
            tokio::time::advance(RETRY_PAUSE * 2).await;
            assert!(ask(&remote, "good").await.unwrap().is_some());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn invented_tokens_do_not_evict_valid_ones() {
        let remote = RemoteTokens::new(Arc::new(Servers::default()), TTL, DownPolicy::ExtendCache);
        ask(&remote, "good").await;
        for number in 0..ENTRIES_MAX * 2 {
            ask(&remote, &number.to_string()).await;
        }
        assert!(remote.known(&weft_state::secret_hash(&"good".into())).flatten().is_some());
        assert!(remote.known(&weft_state::secret_hash(&"0".into())).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_in_use_outlasts_a_jump_of_the_clock() {
        let remote = RemoteTokens::new(Arc::new(Servers::default()), TTL, DownPolicy::ExtendCache);
        let [good, other] = ["good", "other"].map(|token| weft_state::secret_hash(&token.into()));
        let known = ask(&remote, "good").await.unwrap();
        remote.record(good, Ok(known.clone()), weft_host::now().minus(UNUSED_KEPT));

        remote.prepare(good, "good".into()).await;
        remote.record(other, Ok(known), weft_host::now());
        assert!(remote.known(&good).is_some());
    }

    #[test]
    fn tokens_in_use_outlast_a_full_cache_and_an_outage_and_unused_ones_end() {
        let remote = RemoteTokens::new(Arc::new(Servers::default()), TTL, DownPolicy::ExtendCache);
        let hash = |number: usize| weft_state::secret_hash(&number.to_string().as_str().into());
        let valid = || Ok(Some(Known { accessor: Uuid::nil(), rules: None, expires: None, label: None }));
        let start = weft_host::now();
        for number in 0..=ENTRIES_MAX {
            remote.record(hash(number), valid(), start);
            assert!(remote.known(&hash(0)).is_some());
        }
        assert!(remote.known(&hash(1)).is_none());

        let later = start.plus(UNUSED_KEPT);
        remote.record(hash(0), Err("no server".into()), later);
        assert!(remote.known(&hash(ENTRIES_MAX)).is_some());

        remote.record(hash(1), valid(), later);
        assert!(remote.known(&hash(ENTRIES_MAX)).is_none());
        assert!(remote.known(&hash(0)).is_some());
    }
}
