//! Issues the leaves with which gateways serve clients outside the mesh. Such a leaf also has host names, which come from
//! the gateway's config entry. It belongs to one xDS stream and is not saved.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use weft_base::backoff::Backoff;
use weft_base::clock_jumps::ClockJumps;
use weft_ca::csr::{self, CheckedCsr, Grant};
use weft_ca::renewal::Schedule;
use weft_ca::{CaError, CaKey, KeySpec};
use weft_host::{AuthorityError, IssuedLeaf};
use weft_model::ca::{Leaf, PrivateKeyPem};
use weft_model::{ServiceName, Topic};
use weft_state::{StateView, Subscription};

use super::holder::LeafKey;
use super::issue::{KeyHolder, identity, issue};
use super::leaf_renewal::{LeafState, due};
use super::leaves::Leaves;
use super::{LeafWatch, LocalAuthority};

const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// The renewal of a leaf with host names.
struct Renewal {
    key: LeafKey,
    hosts: BTreeSet<String>,
    leaves: Weak<Leaves>,
    leaf_state: watch::Sender<LeafState>,
}

impl LocalAuthority {
    /// Issues a leaf of the service that is also valid for `hosts`, and renews it until the watch is dropped.
    pub(crate) fn watch_with_hosts(
        &self,
        service: ServiceName,
        token: &weft_model::secret::Secret,
        hosts: BTreeSet<String>,
    ) -> LeafWatch {
        let (sender, leaf_state) = watch::channel(LeafState::default());
        let renewal =
            Renewal { key: self.key(service, token), hosts, leaves: Arc::downgrade(&self.leaves), leaf_state: sender };
        let roots = self.store.subscribe([Topic::Ca].into());
        weft_tasks::spawn(async move {
            tokio::select! {
                () = renewal.leaf_state.closed() => {}
                _ = renewal.run(roots) => {}
            }
        });
        LeafWatch { leaf_state }
    }
}

impl Renewal {
    /// Ends when the last handle on the leaves is dropped.
    async fn run(&self, mut roots: Subscription) -> Option<()> {
        let mut backoff = RETRY;
        let mut clock = ClockJumps::subscribe();
        loop {
            let issued = self.issue(&*self.leaves.upgrade()?).await;
            match issued {
                Ok(issued) => {
                    let mut schedule = Schedule::of(&issued.leaf, rand::random());
                    self.leaf_state.send_replace(LeafState { issued: Some(issued), failure: None });
                    backoff.reset();
                    drop(due(&mut schedule, &self.leaves, &mut roots).await?);
                }
                Err(error) => {
                    tracing::warn!(service = %self.key.service, %error, "cannot issue the certificate for a gateway's hosts");
                    tokio::select! {
                    () = clock.sleep(backoff.pause()) => {}
                    _ = roots.changed() => {}
                    }
                }
            }
        }
    }

    async fn issue(&self, leaves: &Leaves) -> Result<IssuedLeaf, AuthorityError> {
        let (request, private_key_pem) =
            self.request(leaves).map_err(|error| AuthorityError::Unavailable(error.to_string()))?;
        let _permit = leaves.rate_limiter.acquire(|| Some(leaves.csr_limit()), || ()).await;
        let holder = KeyHolder::Requester(request);
        let issued = issue(leaves, &self.key, holder).await?;
        Ok(IssuedLeaf { leaf: Arc::new(Leaf { private_key_pem, ..Leaf::clone(&issued.leaf) }), ..issued })
    }

    /// A new key, of the type that all TLS clients support, and its CSR.
    fn request(&self, leaves: &Leaves) -> Result<(CheckedCsr, PrivateKeyPem), CaError> {
        let ca = StateView::new(&leaves.store.current()).ca().ok_or(CaError::NoActiveRoot)?;
        let mut grant = Grant::of(identity(&ca.value, &leaves.datacenter, &self.key.service)?);
        for host in &self.hosts {
            match host.trim_matches(['[', ']']).parse::<IpAddr>() {
                Ok(ip) => grant.ip_addresses.push(ip),
                Err(_) => grant.dns_names.push(host.clone()),
            }
        }
        let key = CaKey::generate(KeySpec::EcP256)?;
        let request = csr::create(&key, &Grant::of(grant.identity.clone()))?;
        Ok((csr::check(&request, grant)?, key.private_pem().clone()))
    }
}
