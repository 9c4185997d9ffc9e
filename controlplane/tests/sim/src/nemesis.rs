//! Injects faults into the simulated cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};
use weft_model::{Command, KvOp};

use crate::cluster::Cluster;
use crate::disk::Crash;
use crate::net::NetworkConditions;
use crate::plan::{FAULT_FREE, rng};

pub(crate) struct Nemesis {
    cluster: Arc<Cluster>,
    rng: SmallRng,
    pub(crate) faults: Vec<String>,
}

impl Nemesis {
    pub(crate) fn new(cluster: &Arc<Cluster>) -> Self {
        Self { cluster: Arc::clone(cluster), rng: rng(cluster.plan.seed, 3), faults: Vec::new() }
    }

    /// Injects faults for the duration in the simulation's plan, then ends all of them.
    pub(crate) async fn run(&mut self) {
        let until = Instant::now() + self.cluster.plan.fault_duration;
        self.cluster.net.set_conditions(self.cluster.plan.conditions);
        while Instant::now() < until {
            let pause = self.rng.random_range(50..900);
            sleep(Duration::from_millis(pause)).await;
            self.restart_random().await;
            self.inject_fault().await;
        }
        self.end_all_faults().await;
    }

    async fn restart_random(&mut self) {
        for id in self.cluster.down() {
            if self.rng.random_bool(0.6) {
                self.start(id).await;
            }
        }
    }

    async fn inject_fault(&mut self) {
        if self.cluster.plan.installs_snapshots {
            return self.make_servers_lag().await;
        }
        match self.rng.random_range(0..16) {
            0 | 1 => self.partition(),
            2 => self.isolate_leader(),
            3 => self.cut_one_way(),
            4 | 5 => self.heal(),
            6 => self.crash_random(Crash::Kill),
            7 | 8 => self.crash_random(Crash::PowerCut),
            9 => self.power_cut_of_all().await,
            10 => self.inject_disk_fault(),
            11 => self.crash_leader(),
            12 => self.transfer().await,
            13 => self.depose_leader().await,
            14 => self.fill_disks(),
            _ => self.change_conditions(),
        }
    }

    /// Makes servers fall behind and return while clients write and leaders change.
    async fn make_servers_lag(&mut self) {
        match self.rng.random_range(0..8) {
            0..=3 if self.cluster.down().is_empty() => self.crash_random(Crash::Kill),
            4 => self.transfer().await,
            5 => self.isolate_leader(),
            6 => self.heal(),
            _ => {
                let id = self.random_server();
                let sync_ms_max = self.rng.random_range(5..300);
                self.note(format!("server {id}: disk is slow"));
                self.cluster.disks[&id].lock().sync_ms_max = sync_ms_max;
            }
        }
    }

    fn note(&mut self, fault: String) {
        self.faults.push(fault);
    }

    async fn start(&mut self, id: u64) {
        self.note(format!("start {id}"));
        self.cluster.start(id).await;
    }

    fn ids(&self) -> Vec<u64> {
        self.cluster.disks.keys().copied().collect()
    }

    fn random_server(&mut self) -> u64 {
        let ids = self.ids();
        ids[self.rng.random_range(0..ids.len())]
    }

    fn partition(&mut self) {
        let mut ids = self.ids();
        ids.shuffle(&mut self.rng);
        let split = self.rng.random_range(1..ids.len());
        let (one, other) = ids.split_at(split);
        self.note(format!("cut {one:?} from {other:?}"));
        self.cluster.net.set_cut(both_ways(one, other));
    }

    fn isolate_leader(&mut self) {
        if let Some(leader) = self.cluster.leader() {
            self.isolate(leader);
        }
    }

    fn isolate(&mut self, leader: u64) {
        let others: Vec<u64> = self.ids().into_iter().filter(|id| *id != leader).collect();
        self.note(format!("cut off leader {leader}"));
        self.cluster.net.set_cut(both_ways(&[leader], &others));
    }

    fn cut_one_way(&mut self) {
        let one = self.random_server();
        let deaf = self.rng.random_bool(0.5);
        let others = self.ids().into_iter().filter(|id| *id != one);
        let cut = others.map(|other| if deaf { (other, one) } else { (one, other) }).collect();
        self.note(format!("cut the {} links of server {one}", if deaf { "incoming" } else { "outgoing" }));
        self.cluster.net.set_cut(cut);
    }

    fn heal(&mut self) {
        self.note("heal".to_owned());
        self.cluster.net.set_cut(BTreeSet::new());
        self.cluster.disks.values().for_each(|disk| disk.lock().full = false);
    }

    fn crash_random(&mut self, crash: Crash) {
        let id = self.random_server();
        self.note(format!("{crash:?} {id}"));
        self.cluster.crash(id, crash);
    }

    fn crash_leader(&mut self) {
        let Some(leader) = self.cluster.leader() else { return };
        let crash = if self.rng.random_bool(0.5) { Crash::Kill } else { Crash::PowerCut };
        self.note(format!("{crash:?} leader {leader}"));
        self.cluster.crash(leader, crash);
    }

    /// Cuts off the leader, which continues to append entries that will never be committed. The old leader
    /// learns of its successor before the successor has as many entries. It crashes when part of its log has
    /// just been truncated and little has been written in its place.
    async fn depose_leader(&mut self) {
        let Some(leader) = self.cluster.leader() else { return };
        self.isolate(leader);
        if let Some(server) = self.cluster.server(leader) {
            // The old leader appends more entries than its successor will have written when the network connects the
            // two again. Nobody waits for the outcome of these writes.
            for number in 0..self.rng.random_range(1..80) {
                let store = Arc::clone(&server.store);
                let write = Command::Kv(KvOp::set("cut-off", format!("{number}")));
                tokio::spawn(async move { drop(store.propose(write).await) });
            }
        }
        let cluster = Arc::clone(&self.cluster);
        let succeeded = || cluster.leader().is_some_and(|now| now != leader);
        wait_until(Duration::from_secs(3), succeeded).await;
        self.heal();
        let told = || cluster.server(leader).is_none_or(|server| !server.raft.leads());
        wait_until(Duration::from_secs(1), told).await;
        let together = self.rng.random_range(0..60);
        sleep(Duration::from_millis(together)).await;
        let crash = if self.rng.random_bool(0.5) { Crash::Kill } else { Crash::PowerCut };
        self.note(format!("{crash:?} former leader {leader}"));
        self.cluster.crash(leader, crash);
    }

    async fn power_cut_of_all(&mut self) {
        self.note("power cut of all".to_owned());
        for id in self.ids() {
            self.cluster.crash(id, Crash::PowerCut);
        }
        for id in self.ids() {
            self.start(id).await;
        }
    }

    fn inject_disk_fault(&mut self) {
        let id = self.random_server();
        let kind = self.rng.random_range(0..4);
        let disk = &self.cluster.disks[&id];
        let fault = match kind {
            0 => {
                disk.lock().fail_sync = true;
                "next sync fails"
            }
            1 => {
                disk.lock().full = true;
                "disk is full"
            }
            _ => {
                disk.lock().sync_ms_max = self.rng.random_range(20..300);
                "disk is slow"
            }
        };
        self.note(format!("server {id}: {fault}"));
    }

    /// Fills most disks, usually those of a quorum, until the next healing.
    fn fill_disks(&mut self) {
        let mut full = self.ids();
        full.retain(|_| self.rng.random_bool(0.7));
        self.note(format!("disks of {full:?} are full"));
        full.iter().for_each(|id| self.cluster.disks[id].lock().full = true);
    }

    async fn transfer(&mut self) {
        let Some(server) = self.cluster.any(&mut self.rng) else { return };
        self.note(format!("server {} asks for another leader", server.id));
        let transferred = server.gone.run_until_cancelled(server.raft.transfer_leader(None));
        drop(tokio::time::timeout(Duration::from_millis(300), transferred).await);
    }

    fn change_conditions(&mut self) {
        let mut rng = SmallRng::seed_from_u64(self.rng.random());
        let loss = rng.random_range(0.0..0.3);
        let conditions = NetworkConditions { delay_max: rng.random_range(1..60), loss, duplication: loss };
        self.note(format!("weather {conditions:?}"));
        self.cluster.net.set_conditions(conditions);
    }

    /// Ends all injected faults.
    async fn end_all_faults(&mut self) {
        self.heal();
        self.cluster.net.set_conditions(FAULT_FREE);
        for disk in self.cluster.disks.values() {
            let mut disk = disk.lock();
            disk.fail_sync = false;
            disk.sync_ms_max = crate::disk::HEALTHY_SYNC_MS_MAX;
        }
        self.cluster.handle_aborts();
        for id in self.cluster.down() {
            self.start(id).await;
        }
    }
}

/// Waits until `condition` returns true, for at most `max_wait`.
async fn wait_until(max_wait: Duration, condition: impl Fn() -> bool) {
    let until = Instant::now() + max_wait;
    while !condition() && Instant::now() < until {
        sleep(Duration::from_millis(2)).await;
    }
}

pub(crate) fn both_ways(one: &[u64], other: &[u64]) -> BTreeSet<(u64, u64)> {
    one.iter().flat_map(|a| other.iter().flat_map(|b| [(*a, *b), (*b, *a)])).collect()
}
