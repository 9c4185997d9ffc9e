//! What a gateway tells the mesh about the client of a request, with the rules of Envoy's `use_remote_address`.

use std::borrow::Cow;
use std::net::IpAddr;

pub(super) const FOR: &str = "x-forwarded-for";
pub(super) const EXTERNAL_ADDRESS: &str = "x-envoy-external-address";

pub(super) struct Forwarded<'r> {
    /// The value of [`FOR`]: what the request has claimed, and then the address of its connection.
    pub(super) addresses: Cow<'r, [u8]>,
    /// The client that the trusted proxies have named, and the value of [`EXTERNAL_ADDRESS`].
    pub(super) named: Option<IpAddr>,
    pub(super) client: &'r [u8],
}

impl<'r> Forwarded<'r> {
    /// `lines` are the request's values of [`FOR`], and `remote` is the address of its connection.
    pub(super) fn new(lines: &[&'r [u8]], remote: &'r [u8], trusted_hops: u32) -> Self {
        let mut claimed = lines.iter().flat_map(|line| line.split(|byte| *byte == b',')).map(<[u8]>::trim_ascii);
        let text = trusted_hops.checked_sub(1).and_then(|later| claimed.nth_back(later as usize));
        let named = text.and_then(|text| str::from_utf8(text).ok()?.parse().ok());
        let addresses = if lines.is_empty() { remote.into() } else { [lines, &[remote]].concat().join(&b',').into() };
        Self { addresses, named, client: named.and(text).unwrap_or(remote) }
    }
}

/// Whether a gateway with this number of trusted proxies drops or replaces a header of its clients.
pub(super) fn is_replaced(name: &str, trusted_hops: u32) -> bool {
    let replaced = [FOR, EXTERNAL_ADDRESS, "x-request-id", "x-envoy-expected-rq-timeout-ms", "x-envoy-original-url"];
    replaced.iter().any(|header| name.eq_ignore_ascii_case(header))
        || (trusted_hops == 0 && name.eq_ignore_ascii_case("x-forwarded-proto"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trusted_proxies_name_the_client() {
        let with = |hops| Forwarded::new(&[b"unknown, 1.1.1.1", b"2.2.2.2"], b"9.9.9.9", hops);
        assert_eq!(&*with(0).addresses, b"unknown, 1.1.1.1,2.2.2.2,9.9.9.9");
        assert_eq!([0, 1, 2, 3, 4].map(|hops| with(hops).client[0]), *b"92199");
    }
}
