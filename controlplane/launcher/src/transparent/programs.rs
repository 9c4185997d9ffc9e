//! Finds the programs that listen on TCP ports of this machine, with their users and units. Reads `/proc`, as root.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;

use weft_base::tcp_sockets::{self, TcpState};

use super::settings::user_name;
use super::unit_owners::is_unit_name;

/// How the names of units begin that start unrelated programs, and so stand for none of them.
const SHARED_UNITS: [&str; 11] = [
    "user@",
    "ssh.",
    "ssh@",
    "sshd.",
    "cron.",
    "crond.",
    "getty@",
    "rc-local.",
    "cloud-final.",
    "supervisor.",
    "supervisord.",
];

/// The listening processes of one unit, or else those with the same name, user and cgroup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Program {
    /// `None` for the sockets of the kernel, and for those that only systemd holds.
    pub name: Option<String>,
    pub user: String,
    pub unit: Option<String>,
    pub cgroup: String,
    pub addresses: BTreeSet<SocketAddr>,
}

/// The programs in the order of their lowest ports.
pub fn listening() -> Vec<Program> {
    let mut sockets = tcp_sockets::read("self");
    sockets.retain(|socket| socket.state == TcpState::Listen);
    sockets.sort_by_key(|socket| socket.local.port());
    let holders = socket_holders();

    let mut programs = Vec::<Program>::new();
    for socket in sockets {
        let found = socket.inode.and_then(|inode| describe(*holders.get(&inode)?)).unwrap_or_default();
        if let Some(known) = programs.iter_mut().find(|known| known.is_same(&found)) {
            known.addresses.insert(socket.local);
        } else {
            programs.push(Program { addresses: [socket.local].into(), ..found });
        }
    }
    programs
}

impl Program {
    fn is_same(&self, other: &Self) -> bool {
        if self.unit.is_some() {
            return self.unit == other.unit;
        }
        self.name == other.name && self.user == other.user && self.cgroup == other.cgroup
    }
}

/// A process other than init for the inode of each socket.
fn socket_holders() -> BTreeMap<u64, u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());

    let mut holders = BTreeMap::new();
    for pid in pids.filter(|pid| *pid != 1) {
        // A process or its descriptor may be gone by now.
        for descriptor in fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
            let target = fs::read_link(descriptor.path()).unwrap_or_default();
            let inode =
                target.to_str().and_then(|link| link.strip_prefix("socket:[")?.strip_suffix(']')?.parse::<u64>().ok());
            if let Some(inode) = inode {
                holders.entry(inode).or_insert(pid);
            }
        }
    }
    holders
}

fn describe(pid: u32) -> Option<Program> {
    let status = fs::read(format!("/proc/{pid}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
    let effective_uid = field("Uid:")?.split_whitespace().nth(1)?.parse().ok()?;

    let cgroup = cgroup_of(pid).unwrap_or_default();
    Some(Program {
        name: Some(field("Name:")?.trim().to_owned()),
        user: user_name(effective_uid),
        unit: unit_of(&cgroup).map(str::to_owned),
        cgroup,
        addresses: BTreeSet::new(),
    })
}

/// The path of a process's cgroup of version 2.
pub fn cgroup_of(pid: u32) -> Option<String> {
    let text = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    text.lines().find_map(|line| line.strip_prefix("0::")).map(str::to_owned)
}

fn unit_of(cgroup: &str) -> Option<&str> {
    let unit = cgroup.split('/').find(|part| !part.is_empty() && !part.ends_with(".slice"))?;
    let is_shared = SHARED_UNITS.iter().any(|prefix| unit.starts_with(prefix));
    (is_unit_name(unit) && !is_shared).then_some(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_of_this_process_is_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let program = listening().into_iter().find(|program| program.addresses.contains(&address)).unwrap();
        assert_eq!(program.user, user_name(rustix::process::geteuid().as_raw()));
    }

    #[test]
    fn only_a_unit_of_the_system_stands_for_a_program() {
        for (cgroup, unit) in [
            ("/system.slice/system-pg.slice/pg@1.service/workers", Some("pg@1.service")),
            ("/user.slice/user-1000.slice/user@1000.service/app.slice/pg.service", None),
            ("/system.slice/docker-1.scope/pg.service", None),
            ("/system.slice/cron.service", None),
            ("/", None),
        ] {
            assert_eq!(unit_of(cgroup), unit);
        }
    }
}
