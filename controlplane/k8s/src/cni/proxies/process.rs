//! The processes of a node: the containers of pods, and proxies with their users and control groups. All functions block briefly.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};

use rustix::process::{Gid, Pid, Resource, Rlimit, Signal, Uid, getrlimit, kill_process, setrlimit};
use rustix::thread::{self, LinkNameSpaceType};

use super::Proxies;

/// The control group with those of all proxies.
const PARENT: &str = "weft-proxies";
const THREADS_MAX: u32 = 256;
const FILES_MAX: u64 = 65_536;

/// The user of a pod's proxy, so that no proxy can read the files of another one. No other program uses these numbers.
pub(super) fn user_of(pod: &str) -> u32 {
    1_900_000_000 + u32::from_str_radix(&crate::names::digest(pod, 8), 16).unwrap_or_default() % 200_000_000
}

/// Enters the network namespace that is the standard input, gives up all privileges, and runs weft with these arguments.
/// Returns only with an error.
pub fn become_proxy(user: u32, arguments: &[OsString]) -> io::Error {
    let prepare = || -> io::Result<PathBuf> {
        let program = std::env::current_exe()?;
        let uid = Uid::from_raw(user);
        let gid = Gid::from_raw(user);
        thread::move_into_link_name_space(io::stdin().as_fd(), Some(LinkNameSpaceType::Network))?;
        let files = Some(getrlimit(Resource::Nofile).maximum.map_or(FILES_MAX, |most| most.min(FILES_MAX)));
        setrlimit(Resource::Nofile, Rlimit { current: files, maximum: files })?;
        // These calls change only this thread, which is the one that remains after `exec`.
        thread::set_no_new_privs(true)?;
        thread::set_thread_groups(&[])?;
        thread::set_thread_res_gid(gid, gid, gid)?;
        thread::set_thread_res_uid(uid, uid, uid)?;
        Ok(program)
    };
    prepare().map_or_else(|error| error, |program| std::process::Command::new(program).args(arguments).exec())
}

/// The network namespace of one of these containers, from the oldest process that its control group has.
pub(super) fn network_of(containers: &BTreeSet<String>) -> io::Result<Option<File>> {
    let all = fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let is_own = |pid: &i32| {
        fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|it| containers.iter().any(|id| it.contains(id)))
    };
    // The process that starts a container is in the network of the node at first.
    let node = fs::read_link("/proc/self/ns/net")?;
    let mut paths = by_age(all.filter(is_own).collect()).into_iter().map(|pid| format!("/proc/{pid}/ns/net"));
    Ok(paths.find(|path| fs::read_link(path).is_ok_and(|own| own != node)).and_then(|path| File::open(path).ok()))
}

/// The oldest process first.
fn by_age(mut pids: Vec<i32>) -> Vec<i32> {
    pids.sort_by_cached_key(|pid| {
        let status = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        status.rsplit_once(") ").and_then(|(_, fields)| fields.split(' ').nth(19)?.parse().ok()).unwrap_or(u64::MAX)
    });
    pids
}

/// The inodes of the established connections with other machines in the network of a process, except those of this user.
/// `with_new` adds those that are being opened.
pub(super) fn connections(pid: i32, except_user: u32, with_new: bool) -> BTreeSet<String> {
    let tables = ["tcp", "tcp6"].map(|name| fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(|line| connection(line, except_user, with_new)).collect()
}

fn connection(line: &str, except_user: u32, with_new: bool) -> Option<String> {
    let [_, local, remote, state, _, _, _, user, _, inode, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    let [local, remote] = [local, remote].map(|end| end.split(':').next());
    let is_loopback =
        remote.is_some_and(|it| it.ends_with("7F") && (it.len() == 8 || it.starts_with("0000000000000000FFFF0000")));
    let is_open = state == "01" || (with_new && state == "02");
    (is_open && local != remote && !is_loopback && user.parse() != Ok(except_user) && inode != "0")
        .then(|| inode.to_owned())
}

pub(super) fn signal(pid: i32, signal: Signal) {
    // This fails only if the process has ended.
    let _ = Pid::from_raw(pid).map(|pid| kill_process(pid, signal));
}

/// The control group of a pod's proxies, in each hierarchy of the node.
pub(super) struct Group {
    own: Vec<PathBuf>,
    /// Version 1 of `cpuset` has no processors for a new group, so the proxies are in its root.
    roots: Vec<PathBuf>,
}

impl Group {
    pub(super) fn of(root: &Path, pod: &str) -> Self {
        let below = fs::read_dir(root)
            .into_iter()
            .flatten()
            .flatten()
            .filter(|it| it.file_type().is_ok_and(|kind| kind.is_dir()));
        let is_unified = root.join("cgroup.controllers").exists();
        let all = if is_unified { vec![root.to_owned()] } else { below.map(|entry| entry.path()).collect() };
        let all = all.into_iter().filter(|it| it.join("cgroup.procs").exists());
        let (roots, others): (Vec<_>, Vec<_>) = all.partition(|it| !is_unified && it.join("cpuset.cpus").exists());
        Self { own: others.iter().map(|it| it.join(PARENT).join(pod)).collect(), roots }
    }

    /// Takes a process out of the agent's container, and gives it the limits of its pod.
    pub(super) fn add(&self, pid: u32, settings: &Proxies) -> io::Result<()> {
        let quota = u64::from(settings.millicores) * 100;
        let bytes = (u64::from(settings.mebibytes) << 20).to_string();
        let limits = [
            ("cpu.max", format!("{quota} 100000")),
            ("cpu.cfs_quota_us", quota.to_string()),
            ("memory.max", bytes.clone()),
            ("memory.limit_in_bytes", bytes),
            ("pids.max", THREADS_MAX.to_string()),
        ];
        let mut count = 0;
        for dir in &self.own {
            fs::create_dir_all(dir)?;
            // Only version 2 has this file. Without a controller, the limit is missing below.
            for controller in ["+cpu", "+memory", "+pids"] {
                let _ = fs::write(dir.with_file_name("cgroup.subtree_control"), controller);
            }
            for (name, value) in limits.iter().filter(|(name, _)| dir.join(name).exists()) {
                fs::write(dir.join(name), value)?;
                count += 1;
            }
        }
        if count < 3 {
            tracing::warn!(
                "the node has no control groups for processor time, memory and threads, so the proxy lacks limits"
            );
        }
        self.own.iter().chain(&self.roots).try_for_each(|dir| fs::write(dir.join("cgroup.procs"), pid.to_string()))
    }

    /// The oldest process first.
    pub(super) fn processes(&self) -> Vec<i32> {
        let listed =
            self.own.first().and_then(|dir| fs::read_to_string(dir.join("cgroup.procs")).ok()).unwrap_or_default();
        by_age(listed.lines().filter_map(|pid| pid.parse().ok()).collect())
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        self.own.iter().filter(|dir| dir.exists()).try_for_each(fs::remove_dir)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_connections_of_applications_with_other_machines_count() {
        let counts = |remote: &str, state: &str, user: u32| {
            let line = format!(
                "  0: 0500F40A:1F90 {remote}:A2B4 {state} 00000000:00000000 00:00000000 00000000 {user} 0 4711 1"
            );
            super::connection(&line, 5, false).is_some()
        };
        let found = [
            counts("0601F40A", "01", 1000),
            counts("0601F40A", "0A", 1000),
            counts("0601F40A", "01", 5),
            counts("0600007F", "01", 0),
        ];
        assert_eq!(found, [true, false, false, false]);
    }
}
