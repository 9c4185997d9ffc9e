//! Builds the listener of a transparent proxy, with a filter chain for each service that the application may call.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};

use weft_mesh::names;
use weft_mesh::plan::{
    CalledAddress, CalledHosts, ListenerForm, NetworkChain, Passthrough, TransparentChain, TransparentListener,
};
use weft_mesh::settings::Settings;
use weft_names::Network;
use weft_names::outside::{self, Rules};
use weft_proto::envoy::core::{Metadata, TrafficDirection};
use weft_proto::envoy::extension::network_inputs::{
    DestinationIpInput, DestinationPortInput, ServerNameInput, SourceIpInput,
};
use weft_proto::envoy::kind::Int32Range;
use weft_proto::envoy::listener::listener_filter_chain_match_predicate::{MatchSet, Rule};
use weft_proto::envoy::listener::{Filter, FilterChain, Listener, ListenerFilter, ListenerFilterChainMatchPredicate};
use weft_proto::google::protobuf::value::Kind;
use weft_proto::google::protobuf::{Struct, Value};
use weft_proto::message;
use weft_proto::xds::r#type::matcher::v3::Matcher;
use weft_proto::xds::r#type::matcher::v3::matcher::matcher_list::FieldMatcher;
use weft_proto::xds::r#type::matcher::v3::matcher::matcher_tree::{MatchMap, TreeType};
use weft_proto::xds::r#type::matcher::v3::matcher::{MatcherList, MatcherTree, MatcherType, OnMatch};
use weft_proto::{Message, Name};

use super::common::{bind_address, boolean, millis, with_ipv6};
use super::listener::{detecting, original_dst, tls_inspector};
use super::matcher::{extension, in_networks, nested, select};
use super::{access_log, filter};

/// How long a client may send nothing before its connection counts as one without a server name.
const INSPECTION_MS: u64 = 1000;

/// The listener to which the kernel redirects the application's connections. It selects a filter chain by the called
/// address, and its default chain handles egress.
pub(super) fn listener(spec: &TransparentListener, trust_domain: &str, settings: &Settings) -> Listener {
    let chains = spec.chains.iter().map(|(name, chain)| {
        message!(FilterChain {
            name: name.clone(),
            metadata: chain_metadata(chain, spec.form),
            filters: chain_filters(chain, spec.form, trust_domain, settings),
        })
    });

    // The built-in proxy reads the egress rules from the metadata.
    let is_built_in = spec.form == ListenerForm::BuiltInProxy;
    let others = message!(FilterChain {
        filters: vec![filter::outside(&spec.others(), spec.form, settings)],
        metadata: is_built_in.then(|| with_gateway_hosts(metadata(&spec.outside), spec)),
    });

    let inspector = inspector(spec);
    message!(Listener {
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
    })
}

fn chain_filters(chain: &TransparentChain, form: ListenerForm, trust_domain: &str, settings: &Settings) -> Vec<Filter> {
    match chain {
        TransparentChain::Upstream(outbound) => filter::outbound(outbound, trust_domain, settings),
        TransparentChain::Outside { is_allowed } => {
            vec![filter::outside(&Passthrough::outside(*is_allowed), form, settings)]
        }
        TransparentChain::OutsideFrom(source) => {
            vec![filter::outside(&Passthrough::Anywhere.bound_to(*source), form, settings)]
        }
        TransparentChain::DeniedConnections => vec![filter::denied::connections(form, settings)],
        TransparentChain::DeniedRequests(rule) => vec![filter::denied::requests(rule, form, settings)],
        TransparentChain::Passthrough(to) | TransparentChain::Detecting(to) => {
            vec![filter::passthrough(&names::passthrough(to, trust_domain), settings)]
        }
    }
}

/// Tells the built-in proxy that a chain handles egress, or that it detects the protocol.
fn chain_metadata(chain: &TransparentChain, form: ListenerForm) -> Option<Metadata> {
    let TransparentChain::Outside { is_allowed } = chain else {
        return chain.detects_protocol().then(detecting);
    };
    let rules = Rules { denies_others: !is_allowed, ..Rules::default() };
    (form == ListenerForm::BuiltInProxy).then(|| metadata(&rules))
}

pub(super) fn metadata(rules: &Rules) -> Metadata {
    let fields =
        [(outside::METADATA.to_owned(), message!(Value { kind: Some(Kind::StringValue(rules.to_string())) }))].into();
    message!(Metadata { filter_metadata: [(outside::METADATA.to_owned(), message!(Struct { fields }))].into() })
}

/// Adds the rules by which the built-in proxy recognizes hosts in connections without their server names.
fn with_gateway_hosts(mut metadata: Metadata, spec: &TransparentListener) -> Metadata {
    let list = Vec::from_iter(spec.hosts.values().flat_map(|hosts| &hosts.by_resolved_address).cloned());
    if list.is_empty() {
        return metadata;
    }

    let text = Rules { list, ..Rules::default() }.to_string();
    let own = metadata.filter_metadata.entry(outside::METADATA.to_owned()).or_default();
    own.fields.insert(outside::GATEWAY_HOSTS.to_owned(), message!(Value { kind: Some(Kind::StringValue(text)) }));
    metadata
}

/// Reads server names, but only on the ports that need them: the filter delays protocols in which the server speaks first.
fn inspector(spec: &TransparentListener) -> Option<ListenerFilter> {
    let predicate = |rule| message!(ListenerFilterChainMatchPredicate { rule: Some(rule) });
    let ports =
        spec.hosts.iter().filter(|(_, hosts)| !hosts.by_server_name.is_empty()).map(|(port, _)| i32::from(*port));
    let mut rules: Vec<_> = ports
        .map(|port| predicate(Rule::DestinationPortRange(message!(Int32Range { start: port, end: port + 1 }))))
        .collect();

    // Envoy rejects a set of one rule.
    let inspected =
        if rules.len() > 1 { predicate(Rule::OrMatch(message!(MatchSet { rules }))) } else { rules.pop()? };
    Some(message!(ListenerFilter {
        filter_disabled: Some(predicate(Rule::NotMatch(Box::new(inspected)))),
        ..tls_inspector()
    }))
}

/// Selects the filter chain by the called address. Unlike the `filter_chain_match` of the chains, this finds the chain
/// for all ports of an address also if another address has a chain for the same port.
fn by_address(spec: &TransparentListener) -> Matcher {
    let mut networks = spec.networks();
    networks.retain(|chain| chain.network.is_none_or(|network| spec.can_receive(&network)));
    let others = |address| by_outside_port(spec, &networks, address);

    // Envoy does not return to the outer matcher if an address has chains for other ports.
    let addresses =
        spec.addresses.iter().map(|(ip, called)| (ip.to_string(), by_port(spec, called, || others(Some(*ip)))));
    let of_hosts = others(None).map(Box::new);
    message!(Matcher { matcher_type: tree(&DestinationIpInput::default(), addresses.collect()), on_no_match: of_hosts })
}

/// Selects an egress chain by the called port, and then by the host or the network. With `address`, the choice is for
/// the other ports of that address; without, for all addresses that have no chain.
fn by_outside_port(spec: &TransparentListener, networks: &[NetworkChain], address: Option<IpAddr>) -> Option<OnMatch> {
    let mut rules_by_port = BTreeMap::<_, Vec<_>>::new();
    for NetworkChain { network, port, name, .. } in networks {
        if network.zip(address).is_none_or(|(network, address)| network.contains(address)) {
            rules_by_port.entry(*port).or_default().push((*network, name.clone()));
        }
    }
    let mut ports: HashMap<_, _> =
        rules_by_port.iter().map(|(port, rules)| (port.to_string(), by_network(spec, rules))).collect();

    // On a port with host names, these are tried before the networks.
    if address.is_none() || !rules_by_port.is_empty() {
        for (port, hosts) in &spec.hosts {
            let port = port.to_string();
            let of_networks = ports.remove(&port);
            ports.insert(port, by_host(hosts, of_networks));
        }
    }

    let others = if address.is_none() { by_source(spec, names::DEFAULT_CHAIN, None) } else { None };
    if ports.is_empty() { others } else { Some(choice(&DestinationPortInput::default(), ports, others)) }
}

/// The first of these rules that has the called address. One without a network is the last one, and has all addresses.
fn by_network(spec: &TransparentListener, rules: &[(Option<Network>, String)]) -> OnMatch {
    let matchers = Vec::from_iter(rules.iter().filter_map(|(network, chain)| {
        Some(message!(FieldMatcher {
            predicate: Some(in_networks([network.as_ref()?], "outside")),
            on_match: Some(keeping_source(spec, chain)),
        }))
    }));
    let others = rules.last().filter(|(network, _)| network.is_none()).map(|(_, chain)| select(chain));
    if matchers.is_empty() {
        return others.unwrap_or_default();
    }
    let list = Some(MatcherType::MatcherList(message!(MatcherList { matchers })));
    let matcher = message!(Matcher { matcher_type: list, on_no_match: others.map(Box::new) });
    nested(matcher)
}

fn by_host(hosts: &CalledHosts, others: Option<OnMatch>) -> OnMatch {
    let names = hosts.by_server_name.iter().map(|(name, chain)| (name.clone(), select(chain))).collect();
    choice(&ServerNameInput::default(), names, hosts.http.as_deref().map(select).or(others))
}

fn by_port(spec: &TransparentListener, called: &CalledAddress, others: impl FnOnce() -> Option<OnMatch>) -> OnMatch {
    let ports = called.by_port.iter().map(|(port, chain)| (port.to_string(), keeping_source(spec, chain))).collect();
    choice(
        &DestinationPortInput::default(),
        ports,
        called.others.as_deref().map(|chain| keeping_source(spec, chain)).or_else(others),
    )
}

/// Selects a chain, or its copy for the source address of the connection.
fn keeping_source(spec: &TransparentListener, chain: &str) -> OnMatch {
    by_source(spec, chain, Some(select(chain))).unwrap_or_default()
}

fn by_source(spec: &TransparentListener, chain: &str, others: Option<OnMatch>) -> Option<OnMatch> {
    let mut copies = HashMap::new();
    for &source in &spec.sources {
        let copy = names::bound_chain(chain, source);
        if spec.chains.contains_key(&copy) {
            copies.insert(source.to_string(), select(&copy));
        }
    }
    if copies.is_empty() { others } else { Some(choice(&SourceIpInput::default(), copies, others)) }
}

/// Chooses by the value of an input. Other values select `others`.
fn choice<M: Message + Name>(input: &M, map: HashMap<String, OnMatch>, others: Option<OnMatch>) -> OnMatch {
    if map.is_empty() {
        return others.unwrap_or_default();
    }
    let matcher = message!(Matcher { matcher_type: tree(input, map), on_no_match: others.map(Box::new) });
    nested(matcher)
}

fn tree<M: Message + Name>(input: &M, map: HashMap<String, OnMatch>) -> Option<MatcherType> {
    Some(MatcherType::MatcherTree(message!(MatcherTree {
        input: Some(extension("called", input)),
        tree_type: Some(TreeType::ExactMatchMap(message!(MatchMap { map }))),
    })))
}
