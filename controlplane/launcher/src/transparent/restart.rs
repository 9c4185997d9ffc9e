//! Lets the proxies of a transparent machine outlive a restart or a crash of their supervisor. The next one finds them in a
//! file, and replaces them as after an upgrade.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use weft_base::secret_file::{self, Durability};
use weft_supervisor::{Children, Orphan, Supervisor};

use super::{Machine, READY_MAX};

pub(super) const PROCESSES_FILE: &str = "processes.json";

#[derive(Default, Serialize, Deserialize)]
struct SavedProcesses {
    boot: String,
    /// The ID and the start time of each process, by proxy ID.
    proxies: BTreeMap<String, Vec<(i32, u64)>>,
}

impl Machine {
    /// The proxies that the previous supervisor has left running, by proxy ID.
    pub(crate) fn orphans(&self) -> BTreeMap<String, Supervisor<Children>> {
        orphans(&self.options.state_dir)
    }

    /// Saves the process IDs of each proxy if they have changed.
    pub(crate) fn save_processes(&mut self, pids: BTreeMap<String, Vec<i32>>) -> io::Result<()> {
        if pids == self.saved_pids {
            return Ok(());
        }

        let mut saved = SavedProcesses { boot: boot_id(), proxies: BTreeMap::new() };
        for (id, pids) in &pids {
            let running = pids.iter().copied().filter_map(Orphan::of);
            saved.proxies.insert(id.clone(), running.map(|process| (process.pid, process.started_at)).collect());
        }
        let content = weft_codec::json::to_vec(&saved)?;
        secret_file::replace(&self.options.state_dir.join(PROCESSES_FILE), &content, Durability::Synced)?;
        self.saved_pids = pids;
        Ok(())
    }

    /// Prepares for a restart, and returns whether the next proxies can take over from the running ones. If not, these have
    /// to stop, and new connections wait.
    pub(crate) fn prepare_restart(&mut self) -> bool {
        // The next process reports the faults of the settings and the rules.
        let _ = self.read_settings();
        if self.has_hot_restarts() && self.first_proxy == Some((self.state.settings.proxy, self.state.users.proxy)) {
            return true;
        }

        self.awaits_proxies_until = Instant::now() + READY_MAX;
        self.are_proxies_stopping = true;
        if self.saved.is_some() {
            self.configure_namespaces(&mut Vec::new());
        }
        false
    }
}

pub(super) fn orphans(state_dir: &Path) -> BTreeMap<String, Supervisor<Children>> {
    let content = std::fs::read(state_dir.join(PROCESSES_FILE)).unwrap_or_default();
    let saved: SavedProcesses = weft_codec::json::from_slice(&content).unwrap_or_default();

    let mut supervisors = BTreeMap::new();
    if saved.boot == boot_id() {
        for (id, processes) in saved.proxies {
            let orphans = processes.into_iter().map(|(pid, started_at)| Orphan { pid, started_at });
            supervisors.insert(id, Supervisor::new(Children::adopt(orphans.collect())));
        }
    }
    supervisors
}

pub(super) fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}
