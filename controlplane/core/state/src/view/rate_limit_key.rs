//! The keys with which the proxies of a service ask for tokens of its shared rate limit.

use sha2::{Digest as _, Sha256};
use weft_model::ServiceName;

use super::StateView;

impl StateView<'_> {
    /// The keys of a service, the current one first. Only the servers and the proxies of the service know them, so that
    /// nobody else can use up the limit. They are derived from the signing keys of the CA, which no API returns.
    #[must_use]
    pub fn rate_limit_keys(&self, service: &ServiceName) -> Vec<String> {
        let Some(ca) = self.ca() else { return Vec::new() };
        let mut roots: Vec<_> = ca.value.roots.iter().filter(|root| !root.signing_key.0.is_empty()).collect();
        roots.sort_by_key(|root| !root.active);

        let key = |secret: &str| {
            let secret = Sha256::digest(secret.as_bytes());
            let mut hash = Sha256::new_with_prefix(secret);
            hash.update(service.as_str());
            hash.finalize().iter().take(16).map(|byte| format!("{byte:02x}")).collect()
        };
        roots.into_iter().map(|root| key(&root.signing_key.0)).collect()
    }
}
