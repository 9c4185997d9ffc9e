//! Enforces the address lists of a gateway's filter chain. An older built-in proxy rejects RBAC rules with addresses,
//! and closes the listener.

use weft_mesh::plan::{ClientAddress, EdgeHttp, EdgeListener, ListenerForm, ProxyHeader};
use weft_model::config_entry::SourceRule;
use weft_proto::any;
use weft_proto::envoy::core::{ExtensionConfigSource, TypedExtensionConfig};
use weft_proto::envoy::filter::network::http_connection_manager::HttpFilter;
use weft_proto::envoy::filter::network::http_connection_manager::http_filter::ConfigType;
use weft_proto::envoy::filter::{http, network};
use weft_proto::envoy::listener::{FilterChain, FilterChainMatch};
use weft_proto::message;

use crate::resources::address_lists::AddressLists;
use crate::resources::common::ads;
use crate::resources::filter::{self, rbac};
use crate::set::Resource;

const NAME: &str = "weft.source_ranges";

/// The first HTTP filter of a chain. Envoy gets its rules as one of the `resources`, so that new lists close no connection.
pub(super) fn of_requests(
    sources: &SourceRule,
    spec: &EdgeHttp,
    chain: &str,
    resources: &mut Vec<Resource>,
) -> Option<HttpFilter> {
    if sources.is_open() {
        return None;
    }
    let config = any(&message!(http::rbac::Rbac { rules: Some(rbac::of_sources(sources, spec.client_address)) }));
    if spec.form == ListenerForm::BuiltInProxy {
        return Some(message!(HttpFilter {
            name: NAME.to_owned(),
            config_type: Some(ConfigType::TypedConfig(config)),
        }));
    }

    let name = format!("{NAME}:{chain}");
    let type_urls = vec![config.type_url.clone()];
    let source = message!(ExtensionConfigSource { config_source: Some(ads()), type_urls });
    resources.push(Resource::of(&message!(TypedExtensionConfig { name: name.clone(), typed_config: Some(config) })));
    Some(message!(HttpFilter { name, config_type: Some(ConfigType::ConfigDiscovery(source)) }))
}

/// The chains that take the place of one that forwards connections.
///
/// Envoy's RBAC filter waits for the client's first bytes, so a refused client would see what the server sends first.
/// Envoy therefore selects a chain by the longest prefix, and the denied networks get chains without filters.
pub(super) fn of_connections(
    sources: &SourceRule,
    listener: &EdgeListener,
    mut chain: FilterChain,
) -> Vec<FilterChain> {
    let by_name = chain.filter_chain_match.clone().unwrap_or_default();
    let is_forwarded = listener.proxy_header != ProxyHeader::Absent;
    let address = ClientAddress {
        is_forwarded,
        listens_on_ipv6: listener.bind.is_ipv6(),
        lacks_ipv6: listener.lacks_ipv6,
        ..ClientAddress::default()
    };
    let Some(AddressLists { client, direct }) = AddressLists::of(sources, address) else {
        return vec![message!(FilterChain { filters: Vec::new(), ..chain })];
    };
    let is_open = [&client, &direct].iter().all(|ranges| ranges.allowed.is_empty() && ranges.denied.is_empty());
    if is_open || chain.filters.is_empty() {
        return vec![chain];
    }

    if listener.form == ListenerForm::BuiltInProxy {
        let rules = Some(rbac::of_sources(sources, address));
        let config = message!(network::rbac::Rbac { stat_prefix: "source_ranges".to_owned(), rules });
        chain.filters.insert(0, filter::network(rbac::NETWORK, any(&config)));
        return vec![chain];
    }

    let matching = |direct_source_prefix_ranges, source_prefix_ranges| {
        Some(message!(FilterChainMatch { direct_source_prefix_ranges, source_prefix_ranges, ..by_name.clone() }))
    };
    let closing = |direct, client| message!(FilterChain { filter_chain_match: matching(direct, client) });
    let mut chains =
        vec![message!(FilterChain { filter_chain_match: matching(direct.allowed.clone(), client.allowed), ..chain })];
    if !direct.denied.is_empty() {
        chains.push(closing(direct.denied, Vec::new()));
    }
    if !client.denied.is_empty() {
        chains.push(closing(direct.allowed, client.denied));
    }
    chains
}
