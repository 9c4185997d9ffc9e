//! A duty of the leader: fetches the keys of `jwt-provider` entries with a remote key set. All proxies get them from the
//! replicated state, so that no proxy needs access to the issuer, and a restart does not need the issuer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use weft_base::clock_jumps::ClockJumps;
use weft_jwt::Key;
use weft_model::config_entry::{FetchedKeys, JwtProvider, Kind, RemoteKeySet};
use weft_model::feature::ENTRY_ADDITIONS;
use weft_model::{Author, Command, Topic};
use weft_net::fetch;
use weft_raft::{Raft, Role};
use weft_state::{State, StateView, Store};

/// How long keys are used before they are fetched again, unless the entry sets `CacheDuration`.
const CACHE_DURATION: Duration = Duration::from_secs(300);
/// The pause after a failed attempt, and the longest time until a new leader begins.
const TRY_AGAIN: Duration = Duration::from_secs(10);
/// The longest pause between two looks at what is due.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// The largest key set that is stored: all proxies that need it get it.
const BYTES_MAX: usize = 256 << 10;
/// The largest file with CA certificates.
const CA_BYTES_MAX: u64 = 4 << 20;

/// When the keys of a provider are fetched next.
struct Schedule {
    /// The settings with which they were fetched last.
    remote: RemoteKeySet,
    last: Instant,
    next: Instant,
}

impl Schedule {
    /// Whether the keys must be fetched now: the provider's settings have changed, or the time has come.
    fn is_due(&self, remote: &RemoteKeySet, has_stored_keys: bool) -> bool {
        // A restored snapshot may lack the keys.
        let next = if has_stored_keys { self.next } else { self.next.min(self.last + TRY_AGAIN) };
        self.remote != *remote || next <= Instant::now()
    }
}

/// Fetches keys for as long as the agent runs, but only while this server is the leader.
pub(crate) async fn run(store: Arc<Store>, raft: Arc<Raft>) {
    let mut subscription = store.subscribe(BTreeSet::from([Topic::ConfigKind(Kind::JwtProvider)]));
    let mut schedules: BTreeMap<String, Schedule> = BTreeMap::new();
    let mut clock = ClockJumps::subscribe();

    loop {
        tokio::select! {
            _ = timeout(LOOK_AGAIN, subscription.changed()) => {}
            // An issuer may have replaced its keys while the machine was suspended.
            _ = clock.next() => schedules.clear(),
        }

        let state = store.current();
        if raft.status().role != Role::Leader || state.level() < ENTRY_ADDITIONS {
            schedules.clear();
            continue;
        }
        fetch_due(&store, &state, &mut schedules).await;
    }
}

/// Fetches the keys of all providers that are due, concurrently, stores them, and schedules the next fetches.
async fn fetch_due(store: &Store, state: &State, schedules: &mut BTreeMap<String, Schedule>) {
    let remotes = remotes(&StateView::new(state));
    schedules.retain(|name, _| remotes.contains_key(name));

    let mut fetches = JoinSet::new();
    for (name, remote) in remotes {
        let has_stored_keys = StateView::new(state).jwt_keys(&name).is_some();
        if schedules.get(&name).is_none_or(|schedule| schedule.is_due(&remote, has_stored_keys)) {
            fetches.spawn(async move {
                let result = fetch(&remote).await;
                (name, remote, result)
            });
        }
    }

    while let Some(Ok((name, remote, result))) = fetches.join_next().await {
        let lifetime = result.as_ref().map_or(TRY_AGAIN, |fetched| cache_duration(&remote, fetched));
        let is_saved = save(store, &name, result).await;
        let pause = if is_saved { lifetime } else { TRY_AGAIN };
        let now = Instant::now();
        schedules.insert(name, Schedule { remote, last: now, next: now + pause });
    }
}

/// How long fetched keys are used. An empty key set is fetched again soon.
fn cache_duration(remote: &RemoteKeySet, fetched: &FetchedKeys) -> Duration {
    let configured = remote.cache_duration.0;
    let duration = if configured.is_zero() { CACHE_DURATION } else { configured };
    if fetched.keys.is_empty() { duration.min(TRY_AGAIN) } else { duration }
}

fn remotes(view: &StateView<'_>) -> BTreeMap<String, RemoteKeySet> {
    let providers = view.config_entries(Kind::JwtProvider);
    let providers = providers.iter().filter_map(|entry| entry.value.document::<JwtProvider>());
    let remote = |provider: &JwtProvider| Some((provider.name.clone(), provider.key_set.clone()?.remote?));
    providers.filter_map(remote).collect()
}

/// Writes new keys or a new error to the replicated state. After a failure, the former keys stay in use. Returns
/// whether the state has the result.
async fn save(store: &Store, provider: &str, found: Result<FetchedKeys, String>) -> bool {
    let former = StateView::new(&store.current()).jwt_keys(provider);
    let former = former.as_deref().cloned().unwrap_or_default();
    let fetched = found.unwrap_or_else(|error| FetchedKeys { error, ..former.clone() });
    if fetched == former {
        return true;
    }

    if !fetched.error.is_empty() {
        tracing::warn!(provider, "cannot fetch the keys of a jwt-provider: {}", fetched.error);
    }

    let author = Author { accessor: String::new(), name: "duty: fetch the keys of JWT providers".to_owned() };
    let command = Command::JwtKeysSet { provider: provider.to_owned(), fetched: Box::new(fetched) };
    let saved = store.propose_as(author, String::new(), command).await;
    if let Err(error) = &saved {
        tracing::warn!(provider, %error, "cannot store the keys of a jwt-provider");
    }
    saved.is_ok()
}

async fn fetch(remote: &RemoteKeySet) -> Result<FetchedKeys, String> {
    // Everybody who may read notices sees the error.
    fetch_keys(remote).await.map_err(|error| error.replace(&remote.uri, &without_secrets(&remote.uri)))
}

/// A URL without its user information and its query, which may contain credentials.
fn without_secrets(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let host = authority.rsplit('@').next().unwrap_or_default();
    format!("{scheme}://{host}{path}")
}

async fn fetch_keys(remote: &RemoteKeySet) -> Result<FetchedKeys, String> {
    let ca = trusted_ca(remote).await?;
    let fetched = fetch::get(&remote.uri, &ca);
    let limit = Some(remote.request_timeout_ms).filter(|ms| *ms > 0).map(Duration::from_millis);
    let bytes = match limit {
        Some(limit) => timeout(limit, fetched).await.map_err(|_| format!("{}: no response in time", remote.uri))??,
        None => fetched.await?,
    };
    if bytes.len() > BYTES_MAX {
        return Err(format!("{}: the key set is larger than {} KiB", remote.uri, BYTES_MAX >> 10));
    }
    read(&bytes).map_err(|why| format!("{}: {why}", remote.uri))
}

/// Reads the response of an issuer. A set without a public key is no failure: the issuer has withdrawn the former keys.
fn read(bytes: &[u8]) -> Result<FetchedKeys, String> {
    if Key::read_set(bytes)?.is_empty() {
        let error = "the issuer's key set has no public key of a supported type".to_owned();
        return Ok(FetchedKeys { keys: String::new(), error });
    }
    let keys = String::from_utf8(bytes.to_vec()).map_err(|_| "the key set is not valid text")?;
    Ok(FetchedKeys { keys, error: String::new() })
}

/// The certificates in PEM that verify the issuer's server. Empty: those of the system.
async fn trusted_ca(remote: &RemoteKeySet) -> Result<String, String> {
    let tls = remote.jwks_cluster.as_ref().and_then(|cluster| cluster.tls_certificates.as_ref());
    let Some(trusted) = tls.and_then(|tls| tls.trusted_ca.as_ref()) else { return Ok(String::new()) };

    if !trusted.filename.is_empty() {
        return read_file(&trusted.filename).await.map_err(|error| format!("{}: {error}", trusted.filename));
    }
    if !trusted.environment_variable.is_empty() {
        return std::env::var(&trusted.environment_variable)
            .map_err(|error| format!("TrustedCA.EnvironmentVariable {}: {error}", trusted.environment_variable));
    }
    if !trusted.inline_bytes.is_empty() {
        let decoded = STANDARD.decode(&trusted.inline_bytes).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        return decoded.ok_or_else(|| "TrustedCA.InlineBytes is not a text in base64".to_owned());
    }
    Ok(trusted.inline_string.clone())
}

/// Reads a regular file of limited size.
async fn read_file(path: &str) -> Result<String, String> {
    let text = |error: std::io::Error| error.to_string();
    let metadata = tokio::fs::metadata(path).await.map_err(text)?;
    if !metadata.is_file() || metadata.len() > CA_BYTES_MAX {
        return Err(format!("expected a file of at most {} MiB", CA_BYTES_MAX >> 20));
    }
    tokio::fs::read_to_string(path).await.map_err(text)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use weft_jwt::Signer;

    #[test]
    fn a_set_without_public_keys_withdraws_the_former_ones() {
        let has_keys =
            |set: Value| super::read(set.to_string().as_bytes()).map(|fetched| !fetched.keys.is_empty()).ok();
        assert_eq!(has_keys(json!({"keys": []})), Some(false));
        assert_eq!(has_keys(json!({"keys": [{"kty": "RSA"}, Signer::of_kind("a", "HS256").jwk()]})), Some(false));
        assert_eq!(has_keys(json!({"keys": [{"use": null}, 1, Signer::new("a").jwk()]})), Some(true));
        assert_eq!(has_keys(json!({"error": "try again"})), None, "the former keys stay in use");
    }

    #[test]
    fn errors_contain_no_credentials() {
        let shown = super::without_secrets("https://user:secret@idp.test:8443/keys?token=secret#a");
        assert_eq!(shown, "https://idp.test:8443/keys");
        assert_eq!(super::without_secrets("http://idp.test?a"), "http://idp.test");
    }
}
