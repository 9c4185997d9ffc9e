//! Builds the listener of a transparent proxy, with a filter chain for each service that the application may call.

use std::collections::HashMap;
use std::net::Ipv6Addr;

use weft_mesh::names;
use weft_mesh::plan::{CalledAddress, CalledHosts, TransparentChain, TransparentListener};
use weft_mesh::settings::Settings;
use weft_proto::envoy::core::TrafficDirection;
use weft_proto::envoy::extension::network_inputs::{DestinationIpInput, DestinationPortInput, ServerNameInput};
use weft_proto::envoy::kind::Int32Range;
use weft_proto::envoy::listener::listener_filter_chain_match_predicate::{MatchSet, Rule};
use weft_proto::envoy::listener::{FilterChain, Listener, ListenerFilter, ListenerFilterChainMatchPredicate};
use weft_proto::xds::r#type::matcher::v3::Matcher;
use weft_proto::xds::r#type::matcher::v3::matcher::matcher_tree::{MatchMap, TreeType};
use weft_proto::xds::r#type::matcher::v3::matcher::{MatcherTree, MatcherType, OnMatch, on_match};
use weft_proto::{Message, Name};

use super::common::{bind_address, boolean, millis, with_ipv6};
use super::listener::{detecting, original_dst, tls_inspector};
use super::matcher::{extension, select};
use super::{access_log, filter};

/// How long a client may send nothing before its connection counts as one without a server name.
const INSPECTION_MS: u64 = 1000;

pub(super) fn listener(spec: &TransparentListener, trust_domain: &str, settings: &Settings) -> Listener {
    let chains = spec.chains.iter().map(|(name, chain)| FilterChain {
        name: name.clone(),
        metadata: chain.detects_protocol().then(detecting),
        filters: match chain {
            TransparentChain::Upstream(outbound) => filter::outbound(outbound, trust_domain, settings),
            TransparentChain::DeniedConnections => vec![filter::denied::connections(spec.form, settings)],
            TransparentChain::DeniedRequests(rule) => vec![filter::denied::requests(rule, spec.form, settings)],
            TransparentChain::Passthrough(to) | TransparentChain::Detecting(to) => {
                vec![filter::passthrough(&names::passthrough(to, trust_domain), settings)]
            }
        },
        ..FilterChain::default()
    });
    let others = FilterChain {
        filters: vec![filter::passthrough(&names::passthrough(&spec.others, trust_domain), settings)],
        ..FilterChain::default()
    };
    let inspector = inspector(spec);
    Listener {
        name: names::transparent_listener(&spec.bind),
        address: Some(bind_address(&spec.bind)),
        additional_addresses: with_ipv6(&spec.bind, spec.has_ipv6.then_some(Ipv6Addr::LOCALHOST)),
        traffic_direction: TrafficDirection::Outbound.into(),
        transparent: spec.uses_tproxy.then(|| boolean(true)),
        listener_filters: std::iter::once(original_dst()).chain(inspector.clone()).collect(),
        listener_filters_timeout: inspector.is_some().then(|| millis(INSPECTION_MS)),
        continue_on_listener_filters_timeout: inspector.is_some(),
        filter_chains: chains.collect(),
        filter_chain_matcher: Some(by_address(spec)),
        default_filter_chain: Some(others),
        access_log: access_log::of_listener(settings.access_log.as_ref()),
        ..Listener::default()
    }
}

/// Reads server names, but only on the ports that need them: the filter delays protocols in which the server speaks first.
fn inspector(spec: &TransparentListener) -> Option<ListenerFilter> {
    let predicate = |rule| ListenerFilterChainMatchPredicate { rule: Some(rule) };
    let ports =
        spec.hosts.iter().filter(|(_, hosts)| !hosts.by_server_name.is_empty()).map(|(port, _)| i32::from(*port));
    let mut rules: Vec<_> =
        ports.map(|port| predicate(Rule::DestinationPortRange(Int32Range { start: port, end: port + 1 }))).collect();
    // Envoy rejects a set of one rule.
    let inspected = if rules.len() > 1 { predicate(Rule::OrMatch(MatchSet { rules })) } else { rules.pop()? };
    Some(ListenerFilter { filter_disabled: Some(predicate(Rule::NotMatch(Box::new(inspected)))), ..tls_inspector() })
}

/// Selects the filter chain by the called address. Unlike the `filter_chain_match` of the chains, this finds the chain
/// for all ports of an address also if another address has a chain for the same port.
fn by_address(spec: &TransparentListener) -> Matcher {
    let addresses = spec.addresses.iter().map(|(ip, called)| (ip.to_string(), by_port(called)));
    let ports = spec.hosts.iter().map(|(port, hosts)| (port.to_string(), by_host(hosts))).collect();
    let of_hosts = (!spec.hosts.is_empty()).then(|| Box::new(choice(&DestinationPortInput::default(), ports, None)));
    Matcher { matcher_type: tree(&DestinationIpInput::default(), addresses.collect()), on_no_match: of_hosts }
}

fn by_host(hosts: &CalledHosts) -> OnMatch {
    let names = hosts.by_server_name.iter().map(|(name, chain)| (name.clone(), select(chain))).collect();
    choice(&ServerNameInput::default(), names, hosts.http.as_deref())
}

fn by_port(called: &CalledAddress) -> OnMatch {
    let ports = called.by_port.iter().map(|(port, chain)| (port.to_string(), select(chain))).collect();
    choice(&DestinationPortInput::default(), ports, called.others.as_deref())
}

/// Chooses by the value of an input. Other values select the chain `others`.
fn choice<M: Message + Name>(input: &M, map: HashMap<String, OnMatch>, others: Option<&str>) -> OnMatch {
    let others = others.map(select);
    if map.is_empty() {
        return others.unwrap_or_default();
    }
    let matcher = Matcher { matcher_type: tree(input, map), on_no_match: others.map(Box::new) };
    OnMatch { on_match: Some(on_match::OnMatch::Matcher(Box::new(matcher))), ..OnMatch::default() }
}

fn tree<M: Message + Name>(input: &M, map: HashMap<String, OnMatch>) -> Option<MatcherType> {
    Some(MatcherType::MatcherTree(MatcherTree {
        input: Some(extension("called", input)),
        tree_type: Some(TreeType::ExactMatchMap(MatchMap { map })),
    }))
}
