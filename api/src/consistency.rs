//! Consistency of reads: how recent the local state must be, and what the response headers say about it.
//!
//! A default or consistent read waits for one read index before its first evaluation. From then on the local state
//! contains every write acknowledged before the request. Later evaluations of a blocking query use a newer state and
//! need no further read index. `max_stale` is checked both before and after the wait.

use std::time::Duration;

use weft_host::{Cluster, Contact};

use crate::error::ApiError;
use crate::options::{Consistency, QueryOptions};

/// The last contact with the leader, as reported for a read that the leader has just confirmed.
pub(crate) const CONFIRMED: Contact = Contact { known_leader: true, last_contact: Duration::ZERO };

/// The consistency mode in which a read is evaluated, and the contact with the leader at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Freshness {
    /// The effective mode: the requested one, or `Leader` if the local state exceeded `max_stale`.
    pub(crate) consistency: Consistency,
    contact: Contact,
}

impl Freshness {
    /// Waits until the local state is as recent as the query options require.
    ///
    /// # Errors
    /// No leader confirmed the read index in time.
    pub(crate) async fn reach(cluster: &dyn Cluster, options: &QueryOptions) -> Result<Self, ApiError> {
        let mut consistency = options.consistency;
        if consistency == Consistency::Stale {
            let contact = cluster.contact();
            if options.max_stale.is_none_or(|most| contact.last_contact <= most) {
                return Ok(Self { consistency, contact });
            }
            // The local state is older than `max_stale`: fall back to a default read.
            consistency = Consistency::Leader;
        }
        Self::confirm(cluster, consistency).await
    }

    /// Waits for a read index.
    ///
    /// # Errors
    /// No leader confirmed it in time.
    pub(crate) async fn confirm(cluster: &dyn Cluster, consistency: Consistency) -> Result<Self, ApiError> {
        cluster.read_index().await.map_err(|_| ApiError::no_leader())?;
        Ok(Self { consistency, contact: CONFIRMED })
    }

    /// The last contact with the leader, for the response headers. After a blocking query has waited, the earlier value
    /// may be outdated, so it is read again.
    pub(crate) fn contact(&self, cluster: &dyn Cluster, waited: bool) -> Contact {
        if waited { cluster.contact() } else { self.contact }
    }
}

/// Whether a stale read has a `max_stale`, and this server has not heard from the leader for longer than that.
pub(crate) fn exceeds_max_stale(cluster: &dyn Cluster, options: &QueryOptions) -> bool {
    options.consistency == Consistency::Stale
        && options.max_stale.is_some_and(|most| cluster.contact().last_contact > most)
}
