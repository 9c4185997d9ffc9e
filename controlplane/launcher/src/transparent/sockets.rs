//! The TCP sockets of a network namespace, from the kernel's tables in `/proc`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

const ESTABLISHED: &str = "01";
const LISTENING: &str = "0A";

#[derive(Debug, PartialEq)]
struct Socket {
    local: SocketAddr,
    remote: SocketAddr,
    user: u32,
}

/// The listening ports in the namespace of a process, each with the user of its socket.
pub fn listening(process: &str) -> Vec<(u16, u32)> {
    parse(&read(process), LISTENING).iter().map(|socket| (socket.local.port(), socket.user)).collect()
}

/// The other machines with connections to these ports that do not pass a proxy, because they are older than the rules.
pub fn bypassing(ports: &[u16], proxy_user: u32) -> Vec<IpAddr> {
    without_proxy(&parse(&read("self"), ESTABLISHED), ports, proxy_user)
}

/// For each connection that an application has from its sidecar, the sidecar has one to the caller's address.
fn without_proxy(sockets: &[Socket], ports: &[u16], proxy_user: u32) -> Vec<IpAddr> {
    let mut surplus = BTreeMap::<IpAddr, i64>::new();
    for Socket { local, remote, user } in
        sockets.iter().filter(|it| !it.remote.ip().is_loopback() && it.remote.ip() != it.local.ip())
    {
        let (port, change) = if *user == proxy_user { (remote.port(), -1) } else { (local.port(), 1) };
        *surplus.entry(remote.ip()).or_default() += if ports.contains(&port) { change } else { 0 };
    }
    surplus.into_iter().filter(|(_, count)| *count > 0).map(|(address, _)| address).collect()
}

fn read(process: &str) -> String {
    ["tcp", "tcp6"]
        .map(|name| std::fs::read_to_string(format!("/proc/{process}/net/{name}")).unwrap_or_default())
        .concat()
}

fn parse(table: &str, wanted: &str) -> Vec<Socket> {
    let socket = |line: &str| {
        let [_, local, remote, state, _, _, _, user, ..] = Vec::from_iter(line.split_whitespace())[..] else {
            return None;
        };
        (state == wanted)
            .then(|| Some(Socket { local: address(local)?, remote: address(remote)?, user: user.parse().ok()? }))?
    };
    table.lines().filter_map(socket).collect()
}

/// The kernel prints an address as words of 32 bits in the machine's byte order.
fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let word = |start: usize| Some(u32::from_str_radix(ip.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    let ip = match ip.len() {
        8 => IpAddr::from(Ipv4Addr::from(word(0)?)),
        _ => Ipv6Addr::from(<[u8; 16]>::try_from([word(0)?, word(8)?, word(16)?, word(24)?].as_flattened()).ok()?)
            .to_canonical(),
    };
    Some((ip, u16::from_str_radix(port, 16).ok()?).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_without_a_partner_of_the_proxy_bypasses_it() {
        let row = |local: &str, remote: &str, user| format!("0: {local} {remote} 01 0:0 00:0 0 {user} 0 1\n");
        let mapped = "0000000000000000FFFF0000";
        let table = [
            row("0100000A:1538", "0200000A:9000", 7),
            row("0100000A:9000", "0200000A:1538", 99),
            row(&format!("{mapped}0100000A:1538"), &format!("{mapped}0300000A:9001"), 7),
            row("0100000A:0016", "0400000A:9002", 0),
        ];
        assert_eq!(without_proxy(&parse(&table.concat(), ESTABLISHED), &[5432], 99), [IpAddr::from([10, 0, 0, 3])]);
    }
}
