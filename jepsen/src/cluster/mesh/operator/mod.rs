//! The operator of the mesh: runs the procedures of the manual, verifies their effects, and records each one in the
//! history for the checker C14.

mod transitions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::commands::{read, retry, servers, weft};
use super::lost_majority;
use super::topology::{SITES, Site};
use crate::cluster::Cluster;
use crate::history::{Meta, OpResult, Pending};

/// The key that holds the number of a snapshot, to prove that the snapshot was restored.
const SNAPSHOT_KEY: &str = "snapshot";

/// The number of earlier roots to which cross-signing links a leaf. A rebuild from an older snapshot depends on another
/// datacenter that knows the later roots.
const CROSS_SIGNED_ROOTS: usize = 3;

const DATACENTERS: [Site; 2] = [Site::Dc1, Site::Dc2];

/// A cluster by its current role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Primary,
    Secondary,
    Peer,
}

/// A procedure of the manual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Rotate the CA root of the primary or of the peer.
    Rotate(Role),
    Promote,
    ForcePromote,
    /// Start the servers without their data, and restore a snapshot some seconds later.
    Rebuild(Role),
    /// Restore a snapshot into the running cluster.
    Restore(Role),
    /// Kill the servers, and continue with `weft operator raft recover`.
    Recover(Role),
    /// Take the secondary out of the federation. Both datacenters keep the names of their roles until one joins again.
    Detach,
    /// Make the two datacenters peers after `Detach`.
    Establish,
    /// Make this datacenter the secondary of the other one, after deleting a peering between them.
    Join(Role),
}

/// What the operator has done so far, and therefore expects.
pub struct Operator {
    cluster: Arc<Cluster>,
    /// Decides whether `dc1` accepts or dials its peer.
    seed: u64,
    primary: Site,
    secondary: Site,
    /// The number of snapshots that were saved of each cluster.
    snapshots: usize,
    /// The number of the first snapshot after the latest promotion.
    first_current_snapshot: usize,
    /// The datacenters that certainly know of the latest promotion. A rebuild from an older snapshot makes a datacenter
    /// forget it. If neither knows of it, either one may end as the primary.
    informed: BTreeSet<Site>,
    /// For each action that may have created a root: its cluster, and the number of the next snapshot.
    new_roots: Vec<(Site, usize)>,
    /// The ID of the root that the latest rotation must replace, for the primary and the peer.
    replaced_roots: BTreeMap<Role, Value>,
    /// The number of the first snapshot after the latest join, which has replaced a trust domain.
    first_valid_snapshot: usize,
    /// The outage of the calls between the datacenters, while they are no federation.
    separation: Option<Pending>,
    are_peers: bool,
}

impl Operator {
    pub(super) fn new(cluster: Arc<Cluster>, seed: u64) -> Self {
        Self {
            seed,
            cluster,
            primary: Site::Dc1,
            secondary: Site::Dc2,
            snapshots: 0,
            new_roots: Vec::new(),
            first_current_snapshot: 0,
            informed: DATACENTERS.into(),
            replaced_roots: BTreeMap::new(),
            first_valid_snapshot: 0,
            separation: None,
            are_peers: false,
        }
    }

    /// The cluster that has this role now.
    #[must_use]
    pub fn site(&self, role: Role) -> Site {
        match role {
            Role::Primary => self.primary,
            Role::Secondary => self.secondary,
            Role::Peer => Site::Peer,
        }
    }

    /// Whether an action can succeed while this cluster is away.
    #[must_use]
    pub fn can(&self, action: Action, away: Option<Site>) -> bool {
        let is_present = |role| Some(self.site(role)) != away;
        match action {
            Action::Rotate(Role::Primary) if !self.informed.contains(&self.primary) => false,
            Action::Rotate(role) | Action::Rebuild(role) | Action::Restore(role) | Action::Recover(role) => {
                is_present(role)
            }
            Action::Promote => is_present(Role::Primary) && is_present(Role::Secondary),
            Action::Detach | Action::Establish | Action::Join(_) => away.is_none(),
            Action::ForcePromote => !is_present(Role::Primary),
        }
    }

    /// The names of a cluster's servers.
    #[must_use]
    pub fn servers(&self, site: Site) -> Vec<String> {
        servers(&self.cluster, site)
    }

    /// Saves a snapshot of each cluster.
    ///
    /// # Errors
    /// When a command does not succeed in time.
    pub async fn save_snapshots(&mut self) -> Result<()> {
        for site in SITES {
            let pending = self.invoke("save", site, json!({"snapshot": self.snapshots}));
            let saved = async {
                self.run(site, &["kv", "put", SNAPSHOT_KEY, &self.snapshots.to_string()]).await?;
                self.run(site, &["snapshot", "save", &self.snapshot_file(site, self.snapshots)]).await
            };
            complete(pending, saved.await)?;
        }
        self.snapshots += 1;
        Ok(())
    }

    /// Runs a procedure.
    ///
    /// # Errors
    /// When a command does not succeed in time, or has no effect.
    pub async fn perform(&mut self, action: Action, rng: &mut StdRng) -> Result<()> {
        match action {
            Action::Rotate(role) => self.rotate(role).await,
            Action::Promote => self.promote("promote", &[]).await,
            Action::ForcePromote => self.promote("force-promote", &["--force"]).await,
            Action::Detach => self.detach(rng).await,
            Action::Establish => self.establish(rng).await,
            Action::Join(role) => self.join(role).await,
            Action::Rebuild(role) => {
                let site = self.site(role);
                let snapshot = self.draw_snapshot(self.oldest_cross_signed(site), rng)?;
                self.new_roots.push((site, self.snapshots));
                let pending = self.invoke("rebuild", site, json!({"snapshot": snapshot}));
                self.cluster.restart_empty(&self.servers(site), &["--await-restore"]).await?;
                if snapshot < self.first_current_snapshot {
                    self.informed.remove(&site);
                }
                // Proxies, client agents and the other clusters reach the empty cluster in this time.
                tokio::time::sleep(Duration::from_millis(rng.random_range(4000..=9000))).await;
                complete(pending, self.restore(role, snapshot).await)
            }
            Action::Recover(role) => {
                let pending = self.invoke("recover", self.site(role), Value::Null);
                complete(pending, lost_majority::recover(&self.cluster, self.site(role), rng).await)
            }
            Action::Restore(role) => {
                let site = self.site(role);
                let snapshot = self.draw_snapshot(0, rng)?;
                let pending = self.invoke("restore", site, json!({"snapshot": snapshot}));
                let restored = async {
                    self.run(site, &["kv", "delete", SNAPSHOT_KEY]).await?;
                    self.restore(role, snapshot).await
                };
                complete(pending, restored.await)
            }
        }
    }

    /// Rotates both roots to the end. A rotation needs the ACK of every proxy, so this proves that the proxies still
    /// follow their servers, instead of carrying calls with an old configuration.
    ///
    /// # Errors
    /// When a rotation does not finish in time.
    pub async fn rotate_all(&mut self) -> Result<()> {
        self.rotate(Role::Primary).await?;
        self.rotate(Role::Peer).await?;
        self.converge().await
    }

    /// Waits until both datacenters have the expected primary and its root, the peering is active on both sides, and
    /// the rotations have finished.
    ///
    /// # Errors
    /// When this takes too long.
    pub async fn converge(&mut self) -> Result<()> {
        let pending = self.invoke("converge", self.primary, Value::Null);
        let primary = retry(|| self.converged_primary()).await;
        if primary.as_ref().is_ok_and(|primary| *primary != self.primary) {
            self.swap_roles();
        }
        self.informed = DATACENTERS.into();
        complete(pending, primary.map(|primary| primary.name().to_owned()))
    }

    async fn converged_primary(&self) -> Result<Site> {
        let is_swapped = self.informed.is_empty()
            && read(&self.cluster, self.secondary, "/v1/weft/datacenters").await?["Role"] == "primary";
        let primary = if is_swapped { self.secondary } else { self.primary };
        for site in DATACENTERS {
            let overview = read(&self.cluster, site, "/v1/weft/datacenters").await?;
            let follows = overview["Primary"] == primary.name() && overview["Successor"].is_null();
            let is_linked = overview["Others"][0]["Reachable"] == true;
            ensure!(follows && is_linked, "{} is not federated under {}: {overview}", site.name(), primary.name());
        }
        for (site, peer) in [(Site::Dc1, Site::Peer), (Site::Peer, Site::Dc1)] {
            let state = &read(&self.cluster, site, &format!("/v1/peering/{}", peer.name())).await?["State"];
            ensure!(state == "ACTIVE", "the peering is {state} in {}", site.name());
        }
        for (role, site) in [(Role::Primary, primary), (Role::Peer, Site::Peer)] {
            let rotation = read(&self.cluster, site, "/v1/weft/rotation").await?;
            let name = site.name();
            ensure!(rotation["Phase"] != "staged", "a root is staged in {name}: {}", rotation["Distribution"]);
            let root = self.active_root(role).await?;
            ensure!(self.replaced_roots.get(&role) != Some(&root), "the rotation in {name} did not replace {root}");
        }
        let root = self.active_root(Role::Primary).await?;
        let copy = self.active_root(Role::Secondary).await?;
        ensure!(root == copy, "the active root is {root} in the primary, and {copy} in the secondary");
        Ok(primary)
    }

    async fn active_root(&self, role: Role) -> Result<Value> {
        Ok(read(&self.cluster, self.site(role), "/v1/connect/ca/roots").await?["ActiveRootID"].take())
    }

    async fn rotate(&mut self, role: Role) -> Result<()> {
        let pending = self.invoke("rotate", self.site(role), Value::Null);
        self.new_roots.push((self.site(role), self.snapshots));
        let rotated = async {
            let root = retry(|| self.active_root(role)).await?;
            self.replaced_roots.insert(role, root);
            self.run(self.site(role), &["connect", "ca", "rotate"]).await
        };
        complete(pending, rotated.await)
    }

    async fn promote(&mut self, kind: &str, flags: &[&str]) -> Result<()> {
        let pending = self.invoke(kind, self.secondary, Value::Null);
        let args = [&["datacenter", "promote"], flags, &[self.secondary.name()]].concat();
        complete(pending, self.run(self.secondary, &args).await)?;
        self.swap_roles();
        self.informed.remove(&self.secondary);
        Ok(())
    }

    fn swap_roles(&mut self) {
        std::mem::swap(&mut self.primary, &mut self.secondary);
        self.first_current_snapshot = self.snapshots;
        self.new_roots.push((self.primary, self.snapshots));
    }

    /// The number of a cluster's oldest snapshot whose roots verify the leaves in use.
    fn oldest_cross_signed(&self, site: Site) -> usize {
        let mut of_trust_domain = self.new_roots.iter().filter(|(at, _)| (*at == Site::Peer) == (site == Site::Peer));
        of_trust_domain.nth_back(CROSS_SIGNED_ROOTS).map_or(0, |(_, snapshot)| *snapshot)
    }

    /// The number of the latest snapshot, or as often that of any snapshot from `oldest` on.
    fn draw_snapshot(&self, oldest: usize, rng: &mut StdRng) -> Result<usize> {
        let latest = self.snapshots.checked_sub(1).context("no snapshot was saved")?;
        Ok(if rng.random() {
            latest
        } else {
            rng.random_range(oldest.max(self.first_valid_snapshot).min(latest)..=latest)
        })
    }

    async fn restore(&mut self, role: Role, snapshot: usize) -> Result<String> {
        // The snapshot may bring the replaced root back.
        self.replaced_roots.remove(&role);
        let site = self.site(role);
        let output = self.run(site, &["snapshot", "restore", &self.snapshot_file(site, snapshot)]).await?;
        let found = self.run(site, &["kv", "get", SNAPSHOT_KEY]).await?;
        ensure!(found.trim() == snapshot.to_string(), "the keys are those of snapshot {found}, not of {snapshot}");
        Ok(output)
    }

    fn snapshot_file(&self, site: Site, number: usize) -> String {
        self.cluster.setup.dir.join("data").join(format!("{}-{number}.snap", site.name())).display().to_string()
    }

    async fn run(&self, site: Site, args: &[&str]) -> Result<String> {
        retry(|| weft(&self.cluster, site, args)).await
    }

    fn invoke(&self, kind: &str, site: Site, input: Value) -> Pending {
        let recorder = &self.cluster.setup.recorder;
        recorder.invoke(recorder.new_process(), &self.servers(site)[0], &format!("mesh.{kind}"), site.name(), input)
    }
}

/// Records the output or the error of a procedure.
fn complete(pending: Pending, result: Result<String>) -> Result<()> {
    let outcome =
        result.as_ref().map_or_else(|error| OpResult::Fail(format!("{error:#}")), |text| OpResult::Ok(json!(text)));
    pending.end(outcome, Meta::default());
    result.map(drop)
}
