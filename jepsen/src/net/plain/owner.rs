//! Finds the server under test that owns a socket, with the kernel's tables of connections and open files. For our own
//! child processes this needs no root.

use std::net::{Ipv4Addr, SocketAddr};

/// The number of the server whose process holds the socket that is bound to `local` and connected to `remote`.
pub(super) fn of(local: SocketAddr, remote: SocketAddr, pids: &[(u8, u32)]) -> Option<u8> {
    let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
    let inode = inode(&table, local, remote)?;
    let name = format!("socket:[{inode}]");
    pids.iter().find(|(_, pid)| holds(*pid, &name)).map(|(number, _)| *number)
}

fn inode(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<u64> {
    // The table has thousands of closed connections, and each new one waits for this search: split only the wanted row.
    let (_, rest) = table.split_once(&format!(" {} {} ", hex(local)?, hex(remote)?))?;
    rest.split_whitespace().nth(6)?.parse().ok()
}

/// Formats an address as `/proc/net/tcp` does, with the IP address as a number in the machine's byte order.
fn hex(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    let ip: Ipv4Addr = *address.ip();
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(ip.octets()), address.port()))
}

fn holds(pid: u32, name: &str) -> bool {
    let Ok(files) = std::fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    files.flatten().any(|file| std::fs::read_link(file.path()).is_ok_and(|to| to.as_os_str() == name))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_connection_of_this_process_is_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let ours = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let ends = (ours.local_addr().unwrap(), ours.peer_addr().unwrap());
        assert_eq!(of(ends.0, ends.1, &[(1, 1), (7, std::process::id())]), Some(7));
        assert_eq!(of(ends.0, ends.1, &[]), None);
    }
}
