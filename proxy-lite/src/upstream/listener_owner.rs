//! Asks the kernel which user listens at an address of this machine (`sock_diag`, which needs no privilege).

use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with};

/// `SOCK_DIAG_BY_FAMILY`, the type of the request and of its response, and `NLM_F_REQUEST`.
const BY_FAMILY: u16 = 20;
const REQUEST: u16 = 1;
const TCP: u8 = 6;

thread_local! {
    static SOCKET: Option<OwnedFd> = {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(netlink::SOCK_DIAG)).ok()
    };
}

/// Whether programs of two users listen at two addresses. `false` also if the kernel does not tell.
pub(super) fn differs(one: SocketAddr, other: SocketAddr) -> bool {
    // No other user can listen beside a socket for all addresses.
    owner(one).is_some_and(|(user, has_all)| !has_all && owner(other).is_some_and(|(second, _)| second != user))
}

/// The user of the socket that would accept a connection, and whether it listens on all addresses.
fn owner(address: SocketAddr) -> Option<(u32, bool)> {
    // A header of netlink, and an `inet_diag_req_v2` for all states, without a remote end and without a cookie.
    let mut request = [0; 72];
    request[..4].copy_from_slice(&72_u32.to_ne_bytes());
    request[4..8].copy_from_slice([BY_FAMILY, REQUEST].map(u16::to_ne_bytes).as_flattened());
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    request[16..24].copy_from_slice(&[family.as_raw().try_into().ok()?, TCP, 0, 0, 255, 255, 255, 255]);
    request[24..26].copy_from_slice(&address.port().to_be_bytes());
    match address.ip() {
        IpAddr::V4(ip) => request[28..32].copy_from_slice(&ip.octets()),
        IpAddr::V6(ip) => request[28..44].copy_from_slice(&ip.octets()),
    }
    request[64..].fill(255);

    let mut response = [0; 256];
    SOCKET.with(|socket| {
        send(socket.as_ref()?, &request, SendFlags::empty()).ok()?;
        recv(socket.as_ref()?, &mut response[..], RecvFlags::empty()).ok()
    })?;

    // An `inet_diag_msg` follows the header.
    let user = u32::from_ne_bytes(*response[80..].first_chunk()?);
    let has_found_socket = response[4..6] == BY_FAMILY.to_ne_bytes();
    let listens_on_all = response[24..40] == [0; 16];
    has_found_socket.then_some((user, listens_on_all))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn the_kernel_names_the_user_of_a_listener() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let user = rustix::process::geteuid().as_raw();
        let address = listener.local_addr().unwrap();
        assert_eq!((owner(address), owner(([127, 0, 0, 251], address.port()).into())), (Some((user, false)), None));
    }
}
