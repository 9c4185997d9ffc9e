//! Builds the filter chains of a public listener for the networks that may connect without mutual TLS.

use weft_mesh::plan::{Inbound, ListenerForm};
use weft_mesh::settings::Settings;
use weft_names::caller_address::NETWORKS_CHAIN;
use weft_proto::envoy::extension::ip_matcher::Ip;
use weft_proto::envoy::extension::network_inputs::DirectSourceIpInput;
use weft_proto::envoy::listener::{FilterChain, FilterChainMatch, Listener};
use weft_proto::message;
use weft_proto::xds::r#type::matcher::v3::matcher::MatcherType;
use weft_proto::xds::r#type::matcher::v3::matcher::matcher_list::FieldMatcher;

use super::{filter, matcher};

/// Adds the chains. Envoy's listener must already have the matcher that selects the connections of the mesh.
pub(super) fn add(listener: &mut Listener, inbound: &Inbound, settings: &Settings) {
    if inbound.form == ListenerForm::BuiltInProxy {
        add_default_chain(listener, inbound, settings);
    } else {
        add_chain_per_network(listener, inbound, settings);
    }
}

/// Earlier versions of the built-in proxy ignore the default chain of a public listener, and so stay strict. With any other
/// new chain, they would reject the listener.
fn add_default_chain(listener: &mut Listener, inbound: &Inbound, settings: &Settings) {
    let source_prefix_ranges = inbound.networks.iter().map(matcher::cidr_range).collect();
    listener.default_filter_chain = Some(message!(FilterChain {
        name: NETWORKS_CHAIN.to_owned(),
        filter_chain_match: Some(message!(FilterChainMatch { source_prefix_ranges })),
        filters: filter::plain_text(inbound, settings),
    }));
}

/// Envoy closes the connections of a chain that is changed or removed, so networks do not share one.
fn add_chain_per_network(listener: &mut Listener, inbound: &Inbound, settings: &Settings) {
    let selection = listener.filter_chain_matcher.as_mut().and_then(|selection| selection.matcher_type.as_mut());
    let Some(MatcherType::MatcherList(list)) = selection else { return };

    for network in inbound.networks.iter().filter(|network| network.address().is_ipv4() || inbound.accepts_ipv6()) {
        let name = format!("from {network}");
        let range =
            message!(Ip { cidr_ranges: vec![matcher::cidr_range(network)], stat_prefix: "source_networks".to_owned() });
        list.matchers.push(message!(FieldMatcher {
            predicate: Some(matcher::custom(&DirectSourceIpInput::default(), &range)),
            on_match: Some(matcher::select(&name)),
        }));

        // The public must not cause work for the servers.
        let filters = if network.is_everybody() {
            filter::unreported_plain_text(inbound, settings)
        } else {
            filter::plain_text(inbound, settings)
        };
        listener.filter_chains.push(message!(FilterChain { name, filters }));
    }
}
