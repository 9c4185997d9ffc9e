//! Reads the generation of the nftables ruleset over netlink. The kernel raises it with every change of any table, so it
//! shows cheaply that nothing has changed. Listing the rules every second would cost a percent of a core.

use std::io;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

// From linux/netlink.h, linux/netfilter/nfnetlink.h and linux/netfilter/nf_tables.h.
const NLM_F_REQUEST: u16 = 1;
const NFNL_SUBSYS_NFTABLES: u16 = 10;
const NFT_MSG_NEWGEN: u16 = 15;
const NFT_MSG_GETGEN: u16 = 16;

/// The length of `nlmsghdr` and `nfgenmsg`, with which every message begins.
const HEADERS_LENGTH: u8 = 20;
/// The offset of the message type in `nlmsghdr`.
const TYPE_OFFSET: usize = 4;
/// The generation is the response's first attribute, which has a header of four bytes.
const GENERATION_OFFSET: usize = HEADERS_LENGTH as usize + 4;

/// The generation in the network namespace of the calling thread.
pub(super) fn read() -> io::Result<u32> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(netlink::NETFILTER))?;

    let mut request = Vec::new();
    request.extend(u32::from(HEADERS_LENGTH).to_ne_bytes());
    request.extend(message_type(NFT_MSG_GETGEN));
    request.extend(NLM_F_REQUEST.to_ne_bytes());
    request.resize(HEADERS_LENGTH.into(), 0);
    rustix::net::send(&socket, &request, SendFlags::empty())?;

    let mut response = [0; 256];
    rustix::net::recv(&socket, &mut response[..], RecvFlags::empty())?;
    if response[TYPE_OFFSET..].starts_with(&message_type(NFT_MSG_NEWGEN))
        && let Some(generation) = response[GENERATION_OFFSET..].first_chunk()
    {
        return Ok(u32::from_be_bytes(*generation));
    }
    Err(io::Error::other("the kernel does not tell the generation"))
}

const fn message_type(nftables_message: u16) -> [u8; 2] {
    ((NFNL_SUBSYS_NFTABLES << 8) | nftables_message).to_ne_bytes()
}
