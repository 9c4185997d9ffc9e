//! The table of all faults that the nemesis can inject.

use std::time::Duration;

use super::clock::ClockFault;
use super::context::Need;
use super::datacenter::DatacenterFault;
use super::disk::DiskFault;
use super::fault_run::Fault;
use super::kill::Kill;
use super::leader::LeaderFault;
use super::member::MembershipChange;
use super::noise::Noise;
use super::partial::Partial;
use super::partition::Partition;
use super::pause::Pause;
use super::power::Power;
use super::procedure::Procedure::{Fixed, Random};
use super::rolling::Rolling;
use super::rot::Rot;
use super::sidecar::SidecarFault;
use super::stall::Stall;
use super::upgrade::Upgrade;
use crate::cluster::mesh::Action::{
    self, Detach, Establish, ForcePromote, Join, Promote, Rebuild, Recover, Restore, Rotate,
};
use crate::cluster::mesh::Role::{Peer, Primary, Secondary};
use crate::net::Feature;

/// How long the nemesis waits for a server to start.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A fault that the nemesis can inject, with its name, its number and its requirements.
pub struct Row {
    pub name: &'static str,
    /// `F1` to `F30`. A letter follows if a run must cover each variant of the fault.
    pub number: &'static str,
    pub fault: &'static dyn Fault,
    pub needs: &'static [Need],
}

const fn row(name: &'static str, number: &'static str, fault: &'static dyn Fault, needs: &'static [Need]) -> Row {
    Row { name, number, fault, needs }
}

/// An action after more rotations than cross-signing covers.
const fn after_rotations(action: Action) -> [Action; 5] {
    [Rotate(Primary), Rotate(Primary), Rotate(Primary), Rotate(Primary), action]
}

const WEFT: &[Need] = &[Need::Weft];
const MESH: &[Need] = &[Need::Mesh];
const SHIM: &[Need] = &[Need::Shim];

/// All faults.
pub static FAULTS: &[Row] = &[
    row("kill", "F1", &Kill::One, &[]),
    row("kill-majority", "F1", &Kill::Majority, &[]),
    row("kill-all", "F1", &Kill::All, &[]),
    row("kill-leaders", "F1", &DatacenterFault::KillLeaders, &[Need::Datacenters]),
    row("pause", "F2", &Pause, &[]),
    row("partition", "F3", &Partition::Halves, &[]),
    row("ring", "F3", &Partition::Ring, &[]),
    row("bridge", "F3", &Partition::Bridge, &[]),
    row("one-way", "F4", &Partition::OneWay, &[]),
    row("reset", "F4", &Partition::Reset, &[]),
    row("flap", "F4", &Partition::Flap, &[]),
    row("client-cut", "F4", &Partition::Clients, &[Need::Net(Feature::ClientLinks)]),
    row("wan-cut", "F4", &DatacenterFault::WanCut, &[Need::Datacenters]),
    row("noise", "F5", &Noise, &[]),
    row("clock-jump", "F6", &ClockFault::Jump, SHIM),
    row("clock-skew", "F6", &ClockFault::Skew, SHIM),
    row("clock-strobe", "F6", &ClockFault::Strobe, SHIM),
    row("clock-drift", "F6", &ClockFault::Drift, SHIM),
    row("power", "F7", &Power::Some, &[Need::Power]),
    row("power-all", "F7", &Power::All, &[Need::Power]),
    row("sync-error", "F8", &DiskFault::SyncError, SHIM),
    row("sync-hang", "F8", &DiskFault::SyncHang, SHIM),
    row("slow-disk", "F9", &DiskFault::Slow, SHIM),
    row("full-disk", "F10", &DiskFault::Full, SHIM),
    row("rot", "F11", &Rot::Damaged, WEFT),
    row("rot-wal", "F11", &Rot::Wal, WEFT),
    row("rot-behind", "F11", &Rot::Behind, WEFT),
    row("torn", "F12", &Rot::Torn, WEFT),
    row("replace", "F13", &MembershipChange::Replace, WEFT),
    row("wipe", "F13", &MembershipChange::Wipe, WEFT),
    row("transfer", "F14", &LeaderFault::Transfer, WEFT),
    row("snapshot", "F14", &LeaderFault::Snapshot, WEFT),
    row("rolling", "F15", &Rolling, &[]),
    row("stall", "F17", &Stall, WEFT),
    row("upgrade", "F19", &Upgrade, &[Need::Weft, Need::Released]),
    row("pause-agent", "F20", &SidecarFault::PauseAgent, &[Need::Sidecars]),
    row("restart-sidecar", "F21", &SidecarFault::Restart, &[Need::Sidecars]),
    row("rotate", "F22a", &Fixed(&[Rotate(Primary), Rotate(Peer)], None), MESH),
    row("rotate-secondary-away", "F22b", &Fixed(&[Rotate(Primary)], Some(Secondary)), MESH),
    row("rotate-peer-away", "F22c", &Fixed(&[Rotate(Primary)], Some(Peer)), MESH),
    row("promote", "F23a", &Fixed(&[Promote], None), MESH),
    row("promote-peer-away", "F23b", &Fixed(&[Promote], Some(Peer)), MESH),
    row("force-promote", "F24", &Fixed(&[ForcePromote], Some(Primary)), MESH),
    row("rebuild-primary", "F25a", &Fixed(&[Rebuild(Primary)], None), MESH),
    row("rebuild-secondary", "F25b", &Fixed(&[Rebuild(Secondary)], None), MESH),
    row("rebuild-peer", "F25c", &Fixed(&[Rebuild(Peer)], None), MESH),
    row("rebuild-primary-old", "F25d", &Fixed(&after_rotations(Rebuild(Primary)), None), MESH),
    row("rebuild-secondary-old", "F25e", &Fixed(&after_rotations(Rebuild(Secondary)), None), MESH),
    row("restore-primary", "F26a", &Fixed(&[Restore(Primary)], None), MESH),
    row("restore-secondary", "F26b", &Fixed(&[Restore(Secondary)], None), MESH),
    row("restore-peer", "F26c", &Fixed(&[Restore(Peer)], None), MESH),
    row("actions", "F27a", &Random(None), MESH),
    row("actions-primary-away", "F27b", &Random(Some(Primary)), MESH),
    row("actions-secondary-away", "F27c", &Random(Some(Secondary)), MESH),
    row("actions-peer-away", "F27d", &Random(Some(Peer)), MESH),
    row("partial-one-follower", "F28a", &Partial::OneFollower, WEFT),
    row("partial-one-way", "F28b", &Partial::OneWay, WEFT),
    row("partial-star", "F28c", &Partial::Star, WEFT),
    row("partial-hanging-disk", "F28d", &Partial::HangingDisk, &[Need::Weft, Need::Shim]),
    row("recover-primary", "F29a", &Fixed(&[Recover(Primary)], None), MESH),
    row("recover-secondary", "F29b", &Fixed(&[Recover(Secondary)], None), MESH),
    row("recover-peer", "F29c", &Fixed(&[Recover(Peer)], None), MESH),
    row("detach-rejoin", "F30a", &Fixed(&[Detach, Restore(Secondary), Join(Secondary)], None), MESH),
    row("detach-swap", "F30b", &Fixed(&[Detach, Restore(Primary), Join(Primary)], None), MESH),
    row("detach-peer-rejoin", "F30c", &Fixed(&[Promote, Detach, Establish, Join(Secondary)], None), MESH),
    row("detach-peer-swap", "F30d", &Fixed(&[Rotate(Primary), Detach, Establish, Join(Primary)], None), MESH),
];

/// The fault with this name.
#[must_use]
pub fn named(name: &str) -> Option<&'static Row> {
    FAULTS.iter().find(|row| row.name == name)
}
