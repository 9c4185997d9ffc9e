//! The addresses from which the clients of a filter chain may connect.

use std::net::IpAddr;

use ipnet::IpNet;
use weft_proto::envoy::listener::FilterChainMatch;
use weft_proto::message;

use crate::decode::Fault;

#[derive(Clone, Debug)]
pub(crate) struct SourceRanges(Vec<IpNet>);

impl SourceRanges {
    pub(crate) fn read(wire: &FilterChainMatch) -> Result<Self, Fault> {
        let ranges = &wire.source_prefix_ranges;
        if ranges.is_empty() || *wire != message!(FilterChainMatch { source_prefix_ranges: ranges.clone() }) {
            return Err("expected one filter chain whose filter_chain_match has only source_prefix_ranges".to_owned());
        }

        let mut networks = Vec::new();
        for range in ranges {
            let text = &range.address_prefix;
            let address = text.parse().map_err(|_| format!("source_prefix_ranges has the address {text:?}"))?;

            // A prefix that is longer than its address matches no client.
            let prefix_length = range.prefix_len.map_or(0, |length| length.value);
            if let Ok(prefix_length) = u8::try_from(prefix_length)
                && let Ok(network) = IpNet::new(address, prefix_length)
            {
                networks.push(network);
            }
        }
        Ok(Self(networks))
    }

    /// Whether one of the ranges has all addresses of the client's IP version.
    pub(crate) fn contain_everybody_like(&self, client: IpAddr) -> bool {
        let client = client.to_canonical();
        self.0.iter().any(|network| network.prefix_len() == 0 && network.contains(&client))
    }

    pub(crate) fn contain(&self, client: IpAddr) -> bool {
        let client = client.to_canonical();
        self.0.iter().any(|network| network.contains(&client))
    }
}
