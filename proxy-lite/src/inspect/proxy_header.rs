//! Reads and writes a header of the PROXY protocol, version 1 or 2, with which a proxy names the client of a connection.

use std::net::{IpAddr, SocketAddr};

use super::Unparsed::{self, Incomplete, Invalid};

const TEXT: &[u8] = b"PROXY ";
const TEXT_MAX: usize = 107;
const BINARY: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProxyHeader {
    /// The address of the client, and the one that it has called; `None`: the load balancer itself is the client.
    pub(crate) ends: Option<(SocketAddr, SocketAddr)>,
    pub(crate) length: usize,
}

pub(crate) fn read(input: &[u8]) -> Result<ProxyHeader, Unparsed> {
    if let Some(rest) = input.strip_prefix(BINARY) {
        binary(rest)
    } else if input.starts_with(TEXT) {
        let end = input.iter().take(TEXT_MAX).position(|byte| *byte == b'\n');
        let end = end.ok_or(if input.len() < TEXT_MAX { Incomplete } else { Invalid })?;
        Ok(ProxyHeader { ends: text(&input[TEXT.len()..end]).ok_or(Invalid)?, length: end + 1 })
    } else {
        Err(if TEXT.starts_with(input) || BINARY.starts_with(input) { Incomplete } else { Invalid })
    }
}

/// Builds a PROXY protocol header: version 2 if `is_binary`, otherwise version 1. `ends` are the source and the
/// destination. If they are missing or differ in their IP version, the header names no client.
pub(crate) fn write(is_binary: bool, ends: Option<(SocketAddr, SocketAddr)>) -> Vec<u8> {
    // In the binary form, the signature is followed by the command, the protocol and the length of the addresses.
    const LOCAL: &[u8] = &[0x20, 0, 0, 0];
    const PROXY_TCP4: &[u8] = &[0x21, 0x11, 0, 12];
    const PROXY_TCP6: &[u8] = &[0x21, 0x21, 0, 36];

    let canonical = |end: SocketAddr| SocketAddr::new(end.ip().to_canonical(), end.port());
    let ends =
        ends.map(|(from, to)| (canonical(from), canonical(to))).filter(|(from, to)| from.is_ipv4() == to.is_ipv4());
    let Some((from, to)) = ends else {
        return if is_binary { [BINARY, LOCAL].concat() } else { b"PROXY UNKNOWN\r\n".to_vec() };
    };

    if !is_binary {
        let family = if from.is_ipv4() { "TCP4" } else { "TCP6" };
        return format!("PROXY {family} {} {} {} {}\r\n", from.ip(), to.ip(), from.port(), to.port()).into_bytes();
    }

    let octets = |end: SocketAddr| match end.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let kind = if from.is_ipv4() { PROXY_TCP4 } else { PROXY_TCP6 };
    [BINARY, kind, &octets(from), &octets(to), &from.port().to_be_bytes(), &to.port().to_be_bytes()].concat()
}

fn text(line: &[u8]) -> Option<Option<(SocketAddr, SocketAddr)>> {
    let words: Vec<_> = str::from_utf8(line).ok()?.strip_suffix('\r')?.split(' ').collect();
    let [family @ ("TCP4" | "TCP6"), source, destination, source_port, destination_port] = words[..] else {
        return (words.first() == Some(&"UNKNOWN")).then_some(None);
    };
    let address = |ip: &str, port: &str| {
        let ip = ip.parse::<IpAddr>().ok().filter(|ip| ip.is_ipv4() == (family == "TCP4"))?;
        // `parse` would accept a sign.
        if port.starts_with('+') {
            return None;
        }
        Some(SocketAddr::new(ip, port.parse().ok()?))
    };
    Some(Some((address(source, source_port)?, address(destination, destination_port)?)))
}

fn binary(input: &[u8]) -> Result<ProxyHeader, Unparsed> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    let (&[command, family, high, low], rest) = input.split_first_chunk().ok_or(Incomplete)?;
    let content = rest.get(..u16::from_be_bytes([high, low]).into()).ok_or(Incomplete);
    // Further values after the addresses (TLVs) are skipped.
    let ends = match (command, family) {
        (LOCAL, _) | (PROXY, 0) => None,
        (PROXY, 0x11) => Some(addresses::<4>(content?).ok_or(Invalid)?),
        (PROXY, 0x21) => Some(addresses::<16>(content?).ok_or(Invalid)?),
        _ => return Err(Invalid),
    };
    Ok(ProxyHeader { ends, length: BINARY.len() + 4 + content?.len() })
}

fn addresses<const WIDTH: usize>(content: &[u8]) -> Option<(SocketAddr, SocketAddr)>
where
    IpAddr: From<[u8; WIDTH]>,
{
    let (source, rest) = content.split_first_chunk::<WIDTH>()?;
    let (destination, rest) = rest.split_first_chunk::<WIDTH>()?;
    let (source_port, rest) = rest.split_first_chunk()?;
    let address = |ip: &[u8; WIDTH], port: &[u8; 2]| SocketAddr::new(IpAddr::from(*ip), u16::from_be_bytes(*port));
    Some((address(source, source_port), address(destination, rest.first_chunk()?)))
}
