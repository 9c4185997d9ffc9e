//! What happens to a server's identity and log while Raft is not running: at a start, and for `weft operator raft recover`.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::Arc;

use anyhow::{Context, bail};
use rand::RngExt as _;
use weft_raft::{Server, SimulationRng};

use super::identity::{Identity, Recovery, Transition};

/// The files of a server: a data directory, or a simulated disk. All calls block, and are durable when they return.
pub trait Storage: Send + Sync + 'static {
    /// The saved identity; `None` before the first start.
    fn load(&self) -> anyhow::Result<Option<Identity>>;

    fn save(&self, identity: &Identity) -> anyhow::Result<()>;

    /// Makes this server the only member in its Raft log.
    fn continue_alone(&self) -> anyhow::Result<()>;

    /// Moves the log of the server with this identity out of the way. After a crash, a second call completes the first.
    fn set_aside(&self, identity: &Identity, reason: SetAside) -> anyhow::Result<()>;
}

/// Why a server begins again with an empty log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetAside {
    /// It has left a working cluster.
    Left,
    /// It follows a recovery.
    Recovered,
    /// The cluster has refused its data. It becomes a new node too.
    Refused,
}

/// How to treat a data directory that the cluster has refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejoin {
    /// Fail to start.
    No,
    /// Set the refused files aside, and join as a new server.
    AsNew,
}

/// This server's identity and its files.
pub struct Opened {
    pub identity: Identity,
    /// The identity on the disk. On a full disk it lacks the count of this start.
    pub(super) saved: Identity,
    pub(super) storage: Arc<dyn Storage>,
    /// Whether `--rejoin-as-new` was given, and has had nothing to do yet.
    pub(super) may_rejoin: bool,
    pub(super) _lock: Option<File>,
}

impl Opened {
    /// Prepares a start: completes a recovery or a rejoin, and increments the counter that reveals older copies. Blocks.
    ///
    /// # Errors
    /// The files are not accessible, or the cluster has refused them.
    pub fn new(storage: Arc<dyn Storage>, datacenter: &str, rejoin: Rejoin) -> anyhow::Result<Self> {
        let loaded = storage.load()?;
        let mut identity = match loaded.clone() {
            Some(identity) => resume(identity, &*storage, rejoin)?,
            None => Identity::new(new_raft_id(), datacenter),
        };
        let unchanged = loaded.filter(|loaded| *loaded == identity);
        let may_rejoin = rejoin == Rejoin::AsNew && unchanged.is_some();
        identity.count += 1;

        // A full disk does not prevent the start if only the count has changed.
        let saved = match (storage.save(&identity), unchanged) {
            (Ok(()), _) => identity.clone(),
            (Err(error), Some(loaded)) if lacks_space(&error) => loaded,
            (Err(error), _) => return Err(error),
        };
        Ok(Self { identity, saved, storage, may_rejoin, _lock: None })
    }
}

/// Fails if the cluster has refused this server, and the operator has not answered that.
pub(super) fn check_not_refused(identity: &Identity, rejoin: Rejoin) -> anyhow::Result<()> {
    if let Some(why) = &identity.refused
        && !identity.left
        && rejoin == Rejoin::No
    {
        bail!("{why}");
    }
    Ok(())
}

/// The identity with which the server continues: the saved one, or a new one with an empty log.
fn resume(mut identity: Identity, storage: &dyn Storage, rejoin: Rejoin) -> anyhow::Result<Identity> {
    check_not_refused(&identity, rejoin)?;
    let new = Identity::new(new_raft_id(), &identity.datacenter);

    match identity.transition.take() {
        Some(Transition::Found(incarnation)) => {
            storage.continue_alone()?;
            Ok(Identity { incarnation: Some(incarnation), recovery: None, peers: BTreeMap::new(), ..identity })
        }
        Some(Transition::Follow(incarnation)) => {
            storage.set_aside(&identity, SetAside::Recovered)?;
            let Identity { cluster, count, former_addresses, .. } = identity;
            Ok(Identity { cluster, count, incarnation, former_addresses, ..new })
        }
        None if identity.left => {
            tracing::info!("this server has left its cluster: starting as a new server");
            storage.set_aside(&identity, SetAside::Left)?;
            Ok(new)
        }
        None if identity.refused.is_some() => {
            storage.set_aside(&identity, SetAside::Refused)?;
            Ok(new)
        }
        None => {
            if rejoin == Rejoin::AsNew {
                tracing::warn!("--rejoin-as-new keeps this server's data for now: no cluster has refused it");
            }
            Ok(identity)
        }
    }
}

/// Makes a stopped server a candidate for the recovery of its cluster. The log stays as it is until the server has
/// started and asked the other survivors. `peers` are the servers to keep, including this one.
///
/// # Errors
/// The files are not accessible, or belong to no cluster.
pub fn request_recovery(storage: &dyn Storage, peers: BTreeMap<u64, Server>) -> anyhow::Result<()> {
    let identity = storage.load()?.filter(|identity| identity.cluster_or_pledge().is_some());
    let mut identity = identity.context("server.json is missing, or names no cluster")?;

    // The log may already have the entries of that recovery.
    if matches!(identity.transition, Some(Transition::Found(_))) {
        return Ok(());
    }

    let id = uuid::Builder::from_random_bytes(SimulationRng.random()).into_uuid().to_string();
    identity.former_addresses.extend(peers.values().map(|server| server.address.clone()));
    identity.recovery = Some(Recovery { id, peers, yielded_to: None });
    storage.save(&Identity { left: false, refused: None, support: None, transition: None, ..identity })
}

/// Whether a write has failed because the disk is full.
pub(super) fn lacks_space(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(weft_raft::disk::is_no_space)
}

/// A random Raft ID: below 2^63, never 0.
fn new_raft_id() -> u64 {
    (SimulationRng.random::<u64>() >> 1).max(1)
}
