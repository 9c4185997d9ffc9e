//! The addresses from which the clients of a filter chain may connect.

use std::net::IpAddr;

use weft_proto::envoy::listener::FilterChainMatch;

use crate::decode::Fault;

/// Networks, each with the length of its prefix.
#[derive(Clone, Debug)]
pub(crate) struct SourceRanges(Vec<(IpAddr, u32)>);

impl SourceRanges {
    pub(crate) fn read(wire: &FilterChainMatch) -> Result<Self, Fault> {
        let ranges = &wire.source_prefix_ranges;
        if ranges.is_empty()
            || *wire != (FilterChainMatch { source_prefix_ranges: ranges.clone(), ..Default::default() })
        {
            return Err("expected one filter chain whose filter_chain_match has only source_prefix_ranges".to_owned());
        }
        let read = ranges.iter().map(|range| {
            let text = &range.address_prefix;
            let ip = text.parse().map_err(|_| format!("source_prefix_ranges has the address {text:?}"))?;
            Ok((ip, range.prefix_len.map_or(0, |length| length.value)))
        });
        read.collect::<Result<_, Fault>>().map(Self)
    }

    pub(crate) fn contain(&self, client: IpAddr) -> bool {
        self.0.iter().any(|(network, length)| match (network, client.to_canonical()) {
            (IpAddr::V4(network), IpAddr::V4(ip)) => (network.to_bits() ^ ip.to_bits()).leading_zeros() >= *length,
            (IpAddr::V6(network), IpAddr::V6(ip)) => (network.to_bits() ^ ip.to_bits()).leading_zeros() >= *length,
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => false,
        })
    }
}
