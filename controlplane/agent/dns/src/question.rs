//! Parses DNS names. The forms are those of Consul's DNS interface.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hickory_proto::rr::Name;
use weft_model::names::namespace;
use weft_model::replication::Origin;

use crate::settings::{KubernetesZone, Settings};

/// A parsed DNS name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ParsedName {
    /// The apex of weft's domain.
    Apex,
    /// An empty non-terminal: a name without records that has other names below it, like `service`, `service.dc1` and
    /// `dc1`.
    EmptyNonTerminal,
    /// `[TAG.]NAME.service` and `_NAME._tcp[.service]`: the instances of a service. The tag `PORT.port` stands for those
    /// with this port.
    Service { name: String, tag: Option<String> },
    /// `_NAME._TAG[.service]`: the instances of a service that have a tag.
    Protocol { name: String, tag: String },
    /// `NAME.connect`: the proxies and Connect-native instances of a service.
    Connect(String),
    /// `NAME.virtual`: the virtual IP of a service.
    Virtual(String),
    /// `NAME.virtual.PLACE`: the virtual IP that a service of another cluster has here, with the clusters that `PLACE` can
    /// stand for.
    ImportedVirtual(String, Vec<Origin>),
    /// `NAME.NAMESPACE.svc.cluster.local`: a Service of Kubernetes.
    Kubernetes { cluster: String, namespace: String, name: String },
    /// `NAME.ingress`: the ingress gateways that expose a service.
    Ingress(String),
    /// `NAME.node`.
    Node(String),
    /// `NAME.query` and `_NAME._PROTOCOL.query`: a prepared query by name or id.
    Query(String),
    /// `HEX.addr`: the address with these hexadecimal digits.
    Address(IpAddr),
    /// A name under `in-addr.arpa` or `ip6.arpa`.
    Reverse(IpAddr),
    /// `….PEER.peer`: a name among those that were imported from a cluster peer.
    Peer(String, Box<Self>),
    /// A name in weft's domain that does not exist: it has an unknown form or another datacenter.
    Unknown,
    /// A name outside weft's domain.
    OutsideDomain,
}

/// Parses a DNS name, ignoring case.
pub(crate) fn parse_name(name: &Name, settings: &Settings) -> ParsedName {
    parse_name_in(name, settings, &settings.datacenter)
}

/// Parses a DNS name as the servers of `datacenter` do.
pub(crate) fn parse_name_in(name: &Name, settings: &Settings, datacenter: &str) -> ParsedName {
    if let Some(zone) = settings.kubernetes_zone_of(name) {
        return parse_kubernetes(name, zone);
    }

    let domains = std::iter::once(&settings.domain).chain(&settings.alt_domain);
    let Some(domain) = domains.into_iter().find(|domain| domain.zone_of(name)) else {
        return reverse(name).map_or(ParsedName::OutsideDomain, ParsedName::Reverse);
    };
    let depth = usize::from(name.num_labels() - domain.num_labels());
    let labels: Vec<_> = name.iter().take(depth).map(String::from_utf8_lossy).collect();
    let labels: Vec<&str> = labels.iter().map(|label| &**label).collect();
    if labels.is_empty() {
        return ParsedName::Apex;
    }
    parse_with_namespace(normalize_suffix(labels, settings.prefer_namespace), datacenter)
}

fn parse_kubernetes(name: &Name, zone: &KubernetesZone) -> ParsedName {
    let depth = name.iter().count() - zone.name.iter().count();
    let labels: Vec<_> =
        name.iter().take(depth).map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();

    // With an underscore or a slash, the labels could spell the name of another entry.
    if labels.iter().any(|label| label.contains(['_', '/'])) {
        return ParsedName::Unknown;
    }
    match &labels[..] {
        [] | [_] => ParsedName::EmptyNonTerminal,
        [name, namespace] => {
            ParsedName::Kubernetes { cluster: zone.cluster.clone(), namespace: namespace.clone(), name: name.clone() }
        }
        _ => ParsedName::Unknown,
    }
}

/// The labels that say what the label before them names.
const MARKS: [&str; 5] = ["ns", "ap", "dc", "peer", "sg"];

/// Rewrites Consul Enterprise's alternative suffixes after a label such as `service` into one form.
/// `NAMESPACE.DATACENTER` becomes `NAMESPACE.ns.DATACENTER`, and `PEER.peer` moves to the end. With `prefer_namespace`,
/// a single label becomes `LABEL.ns`, except in node lookups.
fn normalize_suffix(mut labels: Vec<&str>, prefer_namespace: bool) -> Vec<&str> {
    let starts_with_protocol =
        matches!(labels[..], [service, tag, ..] if service.starts_with('_') && tag.starts_with('_'));
    let at = match labels.iter().rposition(|label| is_kind(label)) {
        Some(at) => at,
        // In `_NAME._TAG`, the label `service` is optional.
        None if starts_with_protocol => 1,
        None => return labels,
    };
    if is_among(labels[at], &["addr", "query"]) {
        return labels;
    }

    let is_of_service = !is(labels[at], "node");
    match labels[at + 1..] {
        [_] if prefer_namespace && is_of_service => labels.push("ns"),
        // Two plain names, as opposed to a name and its marker, such as `dc1.dc`.
        [_, place] if !is_among(place, &MARKS) => labels.insert(at + 2, "ns"),
        _ => {
            // Move `PEER.peer` to the end.
            let suffix = &mut labels[at + 1..];
            if let Some(pair) = suffix.as_chunks::<2>().0.iter().position(|pair| is(pair[1], "peer")) {
                suffix[2 * pair..].rotate_left(2);
            }
        }
    }
    labels
}

/// Parses the labels below the domain. `NAMESPACE.ns` may follow a label such as `service`, and services get their full names.
fn parse_with_namespace(mut labels: Vec<&str>, datacenter: &str) -> ParsedName {
    let Some(at) = namespace_position(&labels) else { return parse_with_peer(&labels, datacenter) };
    let given = labels[at].to_ascii_lowercase();
    if !namespace::is_valid(&given) || given == namespace::DEFAULT {
        return parse_with_peer(&labels, datacenter);
    }

    // Parse the name as one of the default namespace, and then move the result.
    labels[at] = namespace::DEFAULT;
    parse_with_peer(&labels, datacenter).within(&given)
}

/// The position of `NAMESPACE` in a name with `NAMESPACE.ns`.
fn namespace_position(labels: &[&str]) -> Option<usize> {
    let has_kind = |labels: &[&str]| labels.iter().any(|label| is_kind(label));

    // Before a label such as `service`, `ns` is a tag or a name.
    let mark = labels.iter().rposition(|label| is(label, "ns"))?;
    if has_kind(&labels[mark..]) {
        return None;
    }

    // In `web.service.ns`, `service` is the kind of the name, and not a namespace.
    let at = mark.checked_sub(1)?;
    if is_kind(labels[at]) && !has_kind(&labels[..at]) {
        return None;
    }
    Some(at)
}

impl ParsedName {
    fn within(mut self, given: &str) -> Self {
        match self {
            Self::Service { ref mut name, .. }
            | Self::Protocol { ref mut name, .. }
            | Self::Connect(ref mut name)
            | Self::Virtual(ref mut name)
            | Self::ImportedVirtual(ref mut name, _)
            | Self::Ingress(ref mut name) => {
                *name = namespace::join(given, name);
                self
            }
            Self::Peer(peer, name) => Self::Peer(peer, Box::new(name.within(given))),
            Self::Node(_) | Self::Query(_) => Self::Unknown,
            Self::Apex
            | Self::EmptyNonTerminal
            | Self::Kubernetes { .. }
            | Self::Address(_)
            | Self::Reverse(_)
            | Self::Unknown
            | Self::OutsideDomain => self,
        }
    }
}

/// The address that a name under `in-addr.arpa` or `ip6.arpa` stands for. `None` for a whole network.
fn reverse(name: &Name) -> Option<IpAddr> {
    let is_arpa = name.iter().next_back().is_some_and(|label| label.eq_ignore_ascii_case(b"arpa"));
    if !is_arpa {
        return None;
    }

    let net = name.parse_arpa_name().ok()?;
    (net.prefix_len() == net.max_prefix_len()).then(|| net.addr())
}

/// The labels that determine what a DNS name in weft's domain refers to.
const KINDS: [&str; 7] = ["service", "connect", "node", "addr", "query", "ingress", "virtual"];

fn parse_with_peer(labels: &[&str], datacenter: &str) -> ParsedName {
    // `peer` alone may be the name of a datacenter, as in `web.service.peer`.
    if let [before @ .., peer, mark] = labels
        && is(mark, "peer")
        && !is_kind(peer)
        && !peer.starts_with('_')
    {
        return ParsedName::Peer(peer.to_ascii_lowercase(), Box::new(parse_in_cluster(before, "")));
    }
    parse_in_cluster(labels, datacenter)
}

/// Parses labels of the form `NAME.KIND[.SUFFIX]`, where `KIND` is a label such as `service` or `node`. The suffix must
/// refer to the local `datacenter` and the default namespace and partition, except in `addr` and `virtual` lookups.
fn parse_in_cluster(labels: &[&str], datacenter: &str) -> ParsedName {
    // The form `_NAME._TAG` of RFC 2782.
    if let Some(asked) = parse_protocol_form(labels, datacenter) {
        return asked;
    }

    // Take the last label such as `service` or `node`, because a tag or a service may have the same name.
    let Some(at) = labels.iter().rposition(|label| is_kind(label)) else {
        // Such a name has no records, but names below it do, so it must not get NXDOMAIN.
        let is_branch = is_here(labels, datacenter) || matches!(labels, [label] if label.starts_with('_'));
        return if is_branch { ParsedName::EmptyNonTerminal } else { ParsedName::Unknown };
    };
    let before = &labels[..at];
    let kind = labels[at];
    let suffix = &labels[at + 1..];

    // Names such as `0a000001.addr` contain the address itself, so any datacenter is accepted after them.
    if is(kind, "addr")
        && suffix.len() <= 1
        && let [hex] = before
    {
        return address(hex).map_or(ParsedName::Unknown, ParsedName::Address);
    }

    if !is_here(suffix, datacenter) {
        if is(kind, "virtual")
            && let Some(name) = before.last()
        {
            return ParsedName::ImportedVirtual((*name).to_owned(), origins(suffix));
        }
        return ParsedName::Unknown;
    }

    parse_by_kind(kind, before)
}

/// Parses the labels `before` a label such as `service` or `node`.
fn parse_by_kind(kind: &str, before: &[&str]) -> ParsedName {
    match (kind.to_ascii_lowercase().as_str(), before) {
        (_, []) => ParsedName::EmptyNonTerminal,
        ("service", [name]) => ParsedName::Service { name: (*name).to_owned(), tag: None },
        ("service", [tag @ .., name]) => ParsedName::Service { name: (*name).to_owned(), tag: Some(tag.join(".")) },
        ("connect", [.., name]) => ParsedName::Connect((*name).to_owned()),
        ("virtual", [.., name]) => ParsedName::Virtual((*name).to_owned()),
        ("ingress", [.., name]) => ParsedName::Ingress((*name).to_owned()),
        ("node", _) => ParsedName::Node(before.join(".")),
        // The protocol in `_NAME._PROTOCOL.query` is ignored.
        ("query", [first, between @ .., protocol]) if first.starts_with('_') && protocol.starts_with('_') => {
            let name: Vec<_> = std::iter::once(&first[1..]).chain(between.iter().copied()).collect();
            ParsedName::Query(name.join("."))
        }
        ("query", _) => ParsedName::Query(before.join(".")),
        _ => ParsedName::Unknown,
    }
}

/// The clusters to which the labels after `virtual` can refer. As in Consul, a label alone is first of all a peer.
fn origins(suffix: &[&str]) -> Vec<Origin> {
    let Some(name) = suffix.iter().find(|label| is_here(suffix, label)) else { return Vec::new() };
    let name = name.to_ascii_lowercase();
    let peer = (suffix.len() % 2 == 1).then(|| Origin::Peer(name.clone()));
    peer.into_iter().chain([Origin::Datacenter(name.into())]).collect()
}

fn is(label: &str, word: &str) -> bool {
    label.eq_ignore_ascii_case(word)
}

fn is_among(label: &str, words: &[&str]) -> bool {
    words.iter().any(|word| is(label, word))
}

fn is_kind(label: &str) -> bool {
    is_among(label, &KINDS)
}

/// `_NAME._TAG[.service]` (RFC 2782), where the tag `tcp` matches all instances. In longer names such as
/// `_sip._udp.NAME.service`, `_sip._udp` is an ordinary tag.
fn parse_protocol_form(labels: &[&str], datacenter: &str) -> Option<ParsedName> {
    let [service, tag, rest @ ..] = labels else { return None };
    let service = service.strip_prefix('_')?;
    let tag = tag.strip_prefix('_')?;
    let rest = if rest.first().is_some_and(|label| is(label, "service")) { &rest[1..] } else { rest };
    if !is_here(rest, datacenter) {
        return None;
    }
    let name = service.to_owned();
    Some(if is(tag, "tcp") {
        ParsedName::Service { name, tag: None }
    } else {
        ParsedName::Protocol { name, tag: tag.to_owned() }
    })
}

/// Whether the labels after `service`, `node` or another kind refer to this datacenter: there are none, or its name, or
/// labels such as `default.ns.dc1.dc`. Sameness groups are not supported.
fn is_here(suffix: &[&str], datacenter: &str) -> bool {
    match suffix {
        [] => true,
        [only] => is(only, datacenter),
        [value, mark, rest @ ..] => {
            let here = match mark.to_ascii_lowercase().as_str() {
                "ns" | "ap" => is(value, "default"),
                "dc" => is(value, datacenter),
                _ => false,
            };
            here && is_here(rest, datacenter)
        }
    }
}

/// Parses 8 hexadecimal digits as an IPv4 address, and 32 as an IPv6 address.
fn address(hex: &str) -> Option<IpAddr> {
    match hex.len() {
        8 => u32::from_str_radix(hex, 16).ok().map(|bits| Ipv4Addr::from(bits).into()),
        32 => u128::from_str_radix(hex, 16).ok().map(|bits| Ipv6Addr::from(bits).into()),
        _ => None,
    }
}
