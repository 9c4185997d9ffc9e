//! The processes of a node: the containers of pods, and the proxies with their users. All functions block briefly.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;

use rustix::process::{Gid, Resource, Rlimit, Uid, getrlimit, setrlimit};
use rustix::thread::{self, LinkNameSpaceType};
use weft_base::tcp_sockets::{self, TcpSocket, TcpState};

/// The users of proxies are in a range that no other program uses.
const FIRST_USER: u32 = 1_900_000_000;
const USER_COUNT: u32 = 200_000_000;

const FILES_MAX: u64 = 65_536;

/// The user of a pod's proxy, derived from the pod's UID so that no proxy can read the files of another one.
pub(super) fn user_of(pod: &str) -> u32 {
    let hash = u32::from_str_radix(&crate::names::digest(pod, 8), 16).unwrap_or_default();
    FIRST_USER + hash % USER_COUNT
}

/// Enters the network namespace that is the standard input, gives up all privileges, and runs weft with these arguments.
/// Returns only with an error.
pub fn become_proxy(user: u32, arguments: &[OsString]) -> io::Error {
    match prepare_exec(user) {
        Ok(program) => std::process::Command::new(program).args(arguments).exec(),
        Err(error) => error,
    }
}

/// Confines this thread to the pod's network namespace and the proxy's user. Returns the path of weft.
fn prepare_exec(user: u32) -> io::Result<PathBuf> {
    let program = std::env::current_exe()?;
    thread::move_into_link_name_space(io::stdin().as_fd(), Some(LinkNameSpaceType::Network))?;

    let hard_limit = getrlimit(Resource::Nofile).maximum.unwrap_or(FILES_MAX);
    let open_files = Some(hard_limit.min(FILES_MAX));
    setrlimit(Resource::Nofile, Rlimit { current: open_files, maximum: open_files })?;

    // These calls change only this thread, which is the one that remains after `exec`.
    let uid = Uid::from_raw(user);
    let gid = Gid::from_raw(user);
    thread::set_no_new_privs(true)?;
    thread::set_thread_groups(&[])?;
    thread::set_thread_res_gid(gid, gid, gid)?;
    thread::set_thread_res_uid(uid, uid, uid)?;
    Ok(program)
}

/// Opens the network namespace of a pod, through the oldest process of the containers with these IDs.
pub(super) fn network_of(containers: &BTreeSet<String>) -> io::Result<Option<File>> {
    let pids = fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let node_network = fs::read_link("/proc/self/ns/net")?;
    let pids_of_pod = pids.filter(|&pid| is_in_container(pid, containers)).collect();

    for pid in oldest_first(pids_of_pod) {
        // The process that starts a container is in the node's namespace at first.
        let path = format!("/proc/{pid}/ns/net");
        if fs::read_link(&path).is_ok_and(|network| network != node_network) {
            return Ok(File::open(path).ok());
        }
    }
    Ok(None)
}

/// Container runtimes put the ID of a container into the name of its control group.
fn is_in_container(pid: i32, containers: &BTreeSet<String>) -> bool {
    let Ok(cgroups) = fs::read_to_string(format!("/proc/{pid}/cgroup")) else { return false };
    containers.iter().any(|id| cgroups.contains(id))
}

/// Sorts processes by their start time. Those that have exited come last.
pub(super) fn oldest_first(mut pids: Vec<i32>) -> Vec<i32> {
    pids.sort_by_cached_key(|&pid| start_time(pid).unwrap_or(u64::MAX));
    pids
}

/// The start time of a process, in clock ticks since boot.
fn start_time(pid: i32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // It is the 20th field after the program's name, which is in parentheses and may contain spaces.
    let (_, fields) = stat.rsplit_once(") ")?;
    fields.split(' ').nth(19)?.parse().ok()
}

/// The inodes of the established connections with other machines in the network of a process, except those of this user.
/// `with_new` adds those that are being opened.
pub(super) fn connections(pid: i32, except_user: u32, with_new: bool) -> BTreeSet<String> {
    let sockets = tcp_sockets::read(pid);
    sockets.iter().filter_map(|socket| connection(socket, except_user, with_new)).collect()
}

/// The inode of a socket, if [`connections`] lists it.
fn connection(socket: &TcpSocket, except_user: u32, with_new: bool) -> Option<String> {
    let is_open = socket.state == TcpState::Established || (with_new && socket.state == TcpState::SynSent);
    if !is_open || !socket.has_remote_peer() || socket.user == except_user {
        return None;
    }
    socket.inode.map(|inode| inode.to_string())
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_connections_of_applications_with_other_machines_count() {
        let counts = |remote: &str, state: &str, user: u32| {
            let line = format!(
                "  0: 0500F40A:1F90 {remote}:A2B4 {state} 00000000:00000000 00:00000000 00000000 {user} 0 4711 1"
            );
            super::connection(&super::TcpSocket::parse(&line).unwrap(), 5, false).is_some()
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
