//! Elects the replica of the controller that writes, with a Lease.

use std::time::Duration;

use http::StatusCode;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout_at};

use super::resource::LEASE;
use super::{Key, Kubernetes, Object};
use crate::http::{Error, unless};
use crate::kubernetes::api::LeaseSpec;
use crate::lenient;

/// Another replica takes the Lease after it has seen no renewal for this long.
pub(crate) const DURATION: Duration = Duration::from_secs(15);
/// The leader stops if it could not renew the Lease for this long.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
const RENEW_PAUSE: Duration = Duration::from_secs(2);
const ACQUIRE_PAUSE: Duration = Duration::from_secs(1);

/// One replica's claim to the Lease.
pub(crate) struct Lease {
    pub(crate) kubernetes: Kubernetes,
    pub(crate) key: Key,
    /// The name of the replica.
    pub(crate) holder: String,
}

/// The latest version of the Lease, and when this replica first saw it.
struct SeenVersion {
    version: Option<String>,
    since: Instant,
}

impl Lease {
    /// Waits until this replica holds the Lease. Returns the time from which it does.
    pub(crate) async fn acquire(&self) -> Instant {
        // The clocks of two machines differ, so only the time since this replica has seen the last renewal counts.
        let mut seen = SeenVersion { version: None, since: Instant::now() };
        let mut has_warned = false;
        loop {
            let start = Instant::now();
            match self.try_acquire(&mut seen).await {
                Ok(true) => return start,
                Ok(false) => has_warned = false,
                Err(error) if !std::mem::replace(&mut has_warned, true) => {
                    tracing::warn!("cannot take the Lease {}: {error}", self.key);
                }
                Err(_) => {}
            }
            sleep(ACQUIRE_PAUSE).await;
        }
    }

    async fn try_acquire(&self, seen: &mut SeenVersion) -> Result<bool, Error> {
        let written = match self.kubernetes.get(&LEASE, &self.key).await? {
            None => {
                let lease = json!({"metadata": {"name": self.key.name}, "spec": self.spec()});
                self.kubernetes.create(&LEASE, &self.key.namespace, lease).await
            }
            Some(lease) => {
                if seen.version != lease.metadata.resource_version {
                    *seen = SeenVersion { version: lease.metadata.resource_version.clone(), since: Instant::now() };
                }
                let holder = holder(&lease);
                if !holder.is_empty() && holder != self.holder && seen.since.elapsed() < DURATION {
                    return Ok(false);
                }
                self.kubernetes.merge(&LEASE, &lease, json!({"spec": self.spec()})).await
            }
        };
        Ok(unless(StatusCode::CONFLICT, written)?.is_some())
    }

    /// Renews the Lease, which this replica has held since `renewed`. Returns when the replica has lost it.
    pub(crate) async fn hold(&self, mut renewed: Instant) {
        loop {
            sleep(RENEW_PAUSE).await;
            let start = Instant::now();
            match timeout_at(renewed + RENEW_DEADLINE, self.change(self.spec())).await {
                Ok(Ok(true)) => renewed = start,
                Ok(Err(error)) if start + RENEW_PAUSE < renewed + RENEW_DEADLINE => {
                    tracing::warn!("cannot renew the Lease {}: {error}", self.key);
                }
                Ok(Ok(false) | Err(_)) | Err(_) => return,
            }
        }
    }

    /// Lets another replica take the Lease at once.
    pub(crate) async fn release(&self) {
        let released = timeout_at(Instant::now() + RENEW_PAUSE, self.change(json!({"holderIdentity": ""}))).await;
        if let Ok(Err(error)) = released {
            tracing::warn!("cannot release the Lease {}: {error}", self.key);
        }
    }

    /// Changes the Lease if this replica holds it.
    async fn change(&self, spec: Value) -> Result<bool, Error> {
        let lease = self.kubernetes.get(&LEASE, &self.key).await?;
        let Some(lease) = lease.filter(|lease| holder(lease) == self.holder) else { return Ok(false) };
        self.kubernetes.merge(&LEASE, &lease, json!({"spec": spec})).await.map(|_| true)
    }

    fn spec(&self) -> Value {
        let now = format!("{:.6}", jiff::Timestamp::now());
        json!({"holderIdentity": self.holder, "leaseDurationSeconds": DURATION.as_secs(), "renewTime": now})
    }
}

/// The replica that holds a Lease; empty if none does.
fn holder(lease: &Object) -> String {
    lenient::decode::<LeaseSpec>(&lease.spec).holder_identity
}
