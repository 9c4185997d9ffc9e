//! The control group of a pod's proxy, which limits its processes and lets a later agent find them. All functions block briefly.

use std::path::{Path, PathBuf};
use std::{fs, io};

use weft_supervisor::Processes;

use super::{Proxies, process};

/// The control group that contains those of all proxies.
const PARENT: &str = "weft-proxies";
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// The file that lists the processes of a group. Writing a process ID to it moves that process into the group.
const PROCESS_LIST: &str = "cgroup.procs";
const THREADS_MAX: u32 = 256;

/// Works with cgroup v2, which has a single hierarchy, and with v1, which has one for each controller.
pub(super) struct ControlGroup {
    /// The directory of the group in each hierarchy.
    dirs: Vec<PathBuf>,
    /// A new group in the `cpuset` hierarchy of v1 has no processors, so the proxies join its root instead.
    cpuset_roots: Vec<PathBuf>,
}

impl ControlGroup {
    /// The group of a pod, which need not exist yet. `mount` is the node's `/sys/fs/cgroup`.
    pub(super) fn of_pod(mount: &Path, uid: &str) -> Self {
        let is_v2 = mount.join("cgroup.controllers").exists();
        let mut hierarchies = if is_v2 { vec![mount.to_owned()] } else { subdirectories(mount) };
        hierarchies.retain(|root| root.join(PROCESS_LIST).exists());

        let mut group = Self { dirs: Vec::new(), cpuset_roots: Vec::new() };
        for root in hierarchies {
            if !is_v2 && root.join("cpuset.cpus").exists() {
                group.cpuset_roots.push(root);
            } else {
                group.dirs.push(root.join(PARENT).join(uid));
            }
        }
        group
    }

    /// Moves a process out of the agent's container and into this group.
    pub(super) fn add(&self, pid: u32, settings: &Proxies) -> io::Result<()> {
        let mut limits_set = 0;
        for dir in &self.dirs {
            limits_set += create_with_limits(dir, settings)?;
        }
        if limits_set < CONTROLLERS.len() {
            tracing::warn!(
                "the node has no control groups for processor time, memory and threads, so the proxy lacks limits"
            );
        }

        for dir in self.dirs.iter().chain(&self.cpuset_roots) {
            fs::write(dir.join(PROCESS_LIST), pid.to_string())?;
        }
        Ok(())
    }

    /// Removes the group, which must have no processes.
    pub(super) fn remove(&self) -> io::Result<()> {
        self.dirs.iter().filter(|dir| dir.exists()).try_for_each(fs::remove_dir)
    }
}

impl Processes for ControlGroup {
    fn pids(&self) -> Vec<i32> {
        // The group has the same processes in every hierarchy.
        let Some(dir) = self.dirs.first() else { return Vec::new() };
        let list = fs::read_to_string(dir.join(PROCESS_LIST)).unwrap_or_default();
        process::oldest_first(list.lines().filter_map(|pid| pid.parse().ok()).collect())
    }
}

/// Creates a group in one hierarchy, and sets the limits that this hierarchy supports. Returns their number.
fn create_with_limits(dir: &Path, settings: &Proxies) -> io::Result<usize> {
    fs::create_dir_all(dir)?;

    // In v2, the parent has to enable controllers for its children; v1 has no such file. A controller that cannot be
    // enabled shows as a missing limit.
    for controller in CONTROLLERS {
        let _ = fs::write(dir.with_file_name("cgroup.subtree_control"), format!("+{controller}"));
    }

    // The quota is in microseconds per period of 100 ms. The CPU and memory files have different names in v2 and v1.
    let cpu_quota = u64::from(settings.millicores) * 100;
    let memory_bytes = u64::from(settings.mebibytes) << 20;
    let limits = [
        ("cpu.max", format!("{cpu_quota} 100000")),
        ("cpu.cfs_quota_us", cpu_quota.to_string()),
        ("memory.max", memory_bytes.to_string()),
        ("memory.limit_in_bytes", memory_bytes.to_string()),
        ("pids.max", THREADS_MAX.to_string()),
    ];

    let mut limits_set = 0;
    for (name, value) in limits {
        let file = dir.join(name);
        if file.exists() {
            fs::write(file, value)?;
            limits_set += 1;
        }
    }
    Ok(limits_set)
}

/// Skips symbolic links, by which a v1 hierarchy such as `cpu,cpuacct` appears several times.
fn subdirectories(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let dirs = entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    dirs.map(|entry| entry.path()).collect()
}
