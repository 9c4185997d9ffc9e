//! The table of test scenarios. Every change must pass `S1` to `S9`, `federation`, `tokens`, `revocation`, `purge` and
//! `partial`; the others run at night or for the self-test.

use super::Scenario;
use crate::nemesis::{FAULTS, Need};

/// Builds a scenario.
pub(super) type Build = fn() -> Scenario;

/// All test scenarios: name, whether every change must pass it, and constructor.
pub static SCENARIOS: &[(&str, bool, Build)] = &[
    ("S1", true, s1),
    ("S2", true, s2),
    ("S3", true, s3),
    ("S4", true, s4),
    ("S5", true, s5),
    ("S6", true, s6),
    ("S7", true, s7),
    ("S8", true, s8),
    ("S9", true, s9),
    ("federation", true, federation),
    ("tokens", true, tokens),
    ("revocation", true, revocation),
    ("purge", true, purge),
    ("partial", true, partial),
    ("lost-majority", false, lost_majority),
    ("wan-outage", false, wan_outage),
    ("enforced", false, enforced),
    ("recovery", false, recovery),
    ("clock", false, clock),
    ("wake", false, wake),
    ("reconnect", false, reconnect),
    ("rot", false, rot),
    ("operator", false, operator),
    ("rolling", false, rolling),
    ("upgrade", false, upgrade),
    ("stalled", false, stalled),
    ("control-power", false, control_power),
    ("control-partition", false, control_partition),
];

/// The test scenario with this name.
#[must_use]
pub fn named(name: &str) -> Option<Scenario> {
    SCENARIOS.iter().find(|(known, ..)| *known == name).map(|(_, _, build)| build())
}

fn s1() -> Scenario {
    let what = "registers and transactions while servers are killed and partitioned";
    Scenario::new("S1", what, &["register", "append"], &["kill", "partition"], 45).both(&["F1", "F3"])
}

fn s2() -> Scenario {
    let what = "registers, transactions and sets during power failures";
    let scenario = Scenario::new("S2", what, &["register", "append", "set"], &["power", "power-all"], 30);
    scenario.hold(1000, 2500).on_disks()
}

fn s3() -> Scenario {
    let what =
        "blocking queries and the catalog under kills, partitions, raft snapshots, transfers and stalled readers";
    let faults = ["kill", "partition", "snapshot", "transfer", "stall"];
    Scenario::new("S3", what, &["watch", "catalog"], &faults, 45).both(&["F1"])
}

fn s4() -> Scenario {
    let what = "locks and read modes while servers pause, clocks are wrong and leaders are partitioned";
    let faults = ["pause", "clock-jump", "clock-strobe", "partition"];
    Scenario::new("S4", what, &["lock", "modes"], &faults, 36).both(&["F3"])
}

fn s5() -> Scenario {
    let what = "transactions while servers join, leave and are killed";
    Scenario::new("S5", what, &["append"], &["replace", "wipe", "kill"], 45).hold(800, 2000)
}

fn s6() -> Scenario {
    let what = "calls through sidecars while intentions flip, the CA root rotates, and some or all servers are killed";
    let mut scenario = Scenario::new("S6", what, &["authz"], &["kill", "kill-majority", "kill-all"], 26);
    scenario.rest_ms = 3000;
    scenario.hold(2500, 5000)
}

fn s7() -> Scenario {
    let what = "registers on a bad network and slow disks";
    Scenario::new("S7", what, &["register"], &["noise", "one-way", "reset", "slow-disk"], 34)
}

fn s8() -> Scenario {
    let what = "registers and sets on full disks and with failing syncs";
    let faults = ["full-disk", "sync-error", "sync-hang"];
    Scenario::new("S8", what, &["register", "set"], &faults, 32).hold(1000, 3000).on_disks()
}

fn s9() -> Scenario {
    let what = "registers and sets while files of a minority are corrupted";
    Scenario::new("S9", what, &["register", "set"], &["rot", "rot-wal", "torn"], 26).hold(500, 1500)
}

fn federation() -> Scenario {
    let what = "config entries and intentions in two datacenters while the WAN is cut and both leaders are killed";
    let mut scenario = Scenario::new("federation", what, &["federation"], &["wan-cut", "kill-leaders"], 30);
    // Replication resumes in the pauses, so that the next fault interrupts a working stream.
    scenario.rest_ms = 3000;
    scenario.hold(5000, 8000)
}

fn tokens() -> Scenario {
    let what = "requests with live and deleted ACL tokens while servers pause, are partitioned and are killed";
    Scenario::new("tokens", what, &["tokens"], &["pause", "partition", "kill"], 30).both(&["F3"])
}

fn revocation() -> Scenario {
    let what = "calls with copied keys that are being revoked, while servers pause, are partitioned and are killed";
    let mut scenario = Scenario::new("revocation", what, &["revocation"], &["pause", "partition", "kill"], 45);
    // A report is complete only once the sidecars have found a server again.
    scenario.rest_ms = 4000;
    scenario.both(&["F3"])
}

fn purge() -> Scenario {
    // A table file holds eight of the large values. The trailing entries fill several, so that purges delete files.
    let what =
        "sets between large values, with frequent raft snapshots and purges, while servers are killed and restarted";
    let mut scenario = Scenario::new("purge", what, &["bulk"], &["kill", "kill-all", "rolling"], 90);
    (scenario.snapshot_threshold, scenario.trailing_logs, scenario.rest_ms) = (10, Some(100), 700);
    scenario.hold(100, 1500)
}

fn partial() -> Scenario {
    let what = "registers and sets while the leader of five servers is half cut off, or its disk hangs";
    let faults = ["partial-one-follower", "partial-one-way", "partial-star", "partial-hanging-disk"];
    let mut scenario = Scenario::new("partial", what, &["register", "set"], &faults, 40);
    scenario.servers = 5;
    // The links that the next fault leaves open must be connected again.
    scenario.rest_ms = 3000;
    scenario.hold(3500, 5000)
}

/// The faults of the mesh that need three servers in each cluster.
const LOST_MAJORITY: [&str; 3] = ["recover-primary", "recover-secondary", "recover-peer"];

fn lost_majority() -> Scenario {
    let what = "calls between two datacenters and a peer while an operator recovers the servers of each";
    let mut scenario = Scenario::new("lost-majority", what, &["mesh"], &LOST_MAJORITY, 60);
    scenario.catch_up_seconds = 120;
    scenario.rest_ms = 3000;
    scenario
}

fn wan_outage() -> Scenario {
    // One track holds the cut. The other finds the network claimed, and kills leaders during the cut.
    let what = "config entries and intentions in two datacenters during a WAN cut of three minutes";
    let mut scenario = Scenario::new("wan-outage", what, &["federation"], &["wan-cut", "kill-leaders"], 150);
    (scenario.tracks, scenario.rest_ms) = (2, 20_000);
    scenario.hold(180_000, 180_000)
}

fn enforced() -> Scenario {
    let what =
        "a thousand writes that wait for the sidecars, while servers lag, are cut off or die, and sidecars restart";
    let faults = ["pause", "partition", "kill", "pause-agent", "restart-sidecar"];
    let mut scenario = Scenario::new("enforced", what, &["authz"], &faults, 480);
    // The pause lets a restarted sidecar's callers recover. A longer suspension would mark the client agent as failed.
    scenario.rest_ms = 2500;
    scenario.hold(1000, 2500).both(&["F1", "F3"])
}

fn recovery() -> Scenario {
    let what = "calls between two datacenters and a peer while an operator rotates, promotes, detaches and restores";
    let of_mesh = FAULTS.iter().filter(|row| row.needs.contains(&Need::Mesh)).map(|row| row.name);
    let faults = Vec::from_iter(of_mesh.filter(|name| !LOST_MAJORITY.contains(name)));
    let mut scenario = Scenario::new("recovery", what, &["mesh"], &faults, 450);
    scenario.catch_up_seconds = 360;
    // Proxies get their new certificates in the pauses.
    (scenario.servers, scenario.rest_ms) = (1, 3000);
    scenario.hold(8000, 12_000)
}

fn clock() -> Scenario {
    let what = "registers while clocks jump and the leader is partitioned";
    let mut scenario =
        Scenario::new("clock", what, &["register"], &["clock-jump", "clock-strobe", "partition"], 40).hold(3000, 6000);
    scenario.tracks = 2;
    scenario
}

fn wake() -> Scenario {
    // The checker C4 checks how soon a change ends a blocking query only where no fault is in force, so there must be a
    // pause between two faults.
    let what = "blocking queries while the leader changes, with pauses in which late wake-ups show";
    let mut scenario = Scenario::new("wake", what, &["watch"], &["transfer", "kill"], 45).hold(500, 1500);
    scenario.rest_ms = 8000;
    scenario
}

fn reconnect() -> Scenario {
    let what = "registers while connections between servers are lost as soon as they are open";
    Scenario::new("reconnect", what, &["register"], &["flap"], 30).hold(4000, 6000)
}

fn rot() -> Scenario {
    let what = "sets while one server lacks writes that the corrupted disk of another one has lost";
    Scenario::new("rot", what, &["set"], &["rot-behind"], 26).hold(1000, 2000)
}

fn operator() -> Scenario {
    let what = "saving and restoring snapshots under load";
    Scenario::new("operator", what, &["operator"], &["kill"], 30)
}

fn rolling() -> Scenario {
    let what = "five workloads during a rolling restart";
    let all = ["register", "append", "watch", "catalog", "modes"];
    Scenario::new("rolling", what, &all, &["rolling"], 45)
}

fn upgrade() -> Scenario {
    // The fault `upgrade` is injected once, however long it takes: after it, no server can be downgraded.
    let what = "five workloads while servers are upgraded from the released version, downgraded, and upgraded again";
    let all = ["register", "append", "watch", "catalog", "modes"];
    Scenario::new("upgrade", what, &all, &["upgrade"], 5).hold(1500, 2500)
}

fn stalled() -> Scenario {
    let what = "blocking queries and registers beside clients that do not read their responses";
    Scenario::new("stalled", what, &["watch", "register"], &["stall", "kill"], 40)
}

fn control_power() -> Scenario {
    let what = "sets while the power of all servers fails: control test for other systems";
    Scenario::new("control-power", what, &["set"], &["power-all"], 20).hold(2500, 3500).on_disks()
}

fn control_partition() -> Scenario {
    let what = "registers while the leader is partitioned: control test for other systems";
    Scenario::new("control-partition", what, &["register"], &["partition"], 30).hold(3000, 5000)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{nemesis, workload};

    #[test]
    fn every_row_names_faults_and_workloads_that_exist() {
        for (name, _, build) in SCENARIOS {
            let scenario = build();
            assert_eq!(*name, scenario.name);
            assert!(scenario.faults.iter().all(|fault| nemesis::named(fault).is_some()), "{name}");
            let known = |workload: &String| workload::named(workload, "weft").is_some() || workload == "operator";
            assert!(scenario.workloads.iter().all(known), "{name}");
        }
    }
}
