//! The tags of statistics that come from the names of clusters and upstreams: the regular expressions with which Envoy
//! extracts them, and their values for weft's own proxy. A tag has the name of its label in Prometheus.

use crate::{ClusterName, NAMESPACE, Place, qualified};

/// A part of the dotted name of an Envoy cluster or listener; `end` is the regular expression of the separator after
/// it.
struct NamePart {
    end: &'static str,
    /// The quantifier of a part that may be missing; otherwise empty.
    quantifier: &'static str,
}

const DOT: NamePart = NamePart { end: r"\.", quantifier: "" };
/// Most names have no subset. Envoy's expressions backtrack, so they try that first.
const CLUSTER: &[NamePart] =
    &[NamePart { end: "~", quantifier: "?" }, NamePart { end: r"\.", quantifier: "??" }, DOT, DOT, DOT, DOT, DOT];
const UPSTREAM: &[NamePart] = &[DOT, DOT, DOT, DOT];

/// Tags of cluster statistics, each with the positions in [`CLUSTER`] of the first and the last name part in its value.
const CLUSTER_TAGS: [(&str, usize, usize); 9] = [
    ("consul_destination_custom_hash", 0, 0),
    ("consul_destination_service_subset", 1, 1),
    ("consul_destination_service", 2, 2),
    ("consul_destination_namespace", 3, 3),
    ("consul_destination_datacenter", 4, 4),
    ("consul_destination_routing_type", 5, 5),
    ("consul_destination_trust_domain", 6, 6),
    ("consul_destination_target", 0, 4),
    ("consul_destination_full_target", 0, 6),
];

/// Tags of the statistics of an upstream's listener, one for each part of [`UPSTREAM`].
const UPSTREAM_TAGS: [&str; 4] =
    ["consul_upstream_service", "consul_upstream_namespace", "consul_upstream_partition", "consul_upstream_datacenter"];

/// A regular expression for the beginning of the statistics of each cluster whose name ends with a trust domain.
pub const IN_TRUST_DOMAIN: &str = r"cluster\..*\.consul\.";

/// A regular expression for the beginning of the statistics of each [`ClusterName`].
#[must_use]
pub fn service_cluster() -> String {
    format!(r"cluster\..+\.{NAMESPACE}\.[^.]+\.(?:internal|external)\.[^.]+\.consul\.")
}

/// The tags of clusters with their regular expressions.
pub fn cluster_tags() -> impl Iterator<Item = (&'static str, String)> {
    CLUSTER_TAGS
        .into_iter()
        .map(|(tag, first, last)| (tag, tag_regex(r"^cluster\.", CLUSTER, r"consul\.", (first, last))))
}

/// The tags of a cluster with their values.
#[must_use]
pub fn of_cluster(name: &ClusterName) -> Vec<(&'static str, String)> {
    let prefixes = name.prefixes.iter().map(ToString::to_string).collect::<Vec<_>>().join("~");
    let (Place::Datacenter(place) | Place::Peer(place)) = &name.place;
    let text = name.to_string();
    let (full_target, _) = text.rsplit_once('.').unwrap_or_default();
    let (rest, cluster_id) = full_target.rsplit_once('.').unwrap_or_default();
    let (target, routing) = rest.rsplit_once('.').unwrap_or_default();
    let (subset, service) = (&name.labels.subset, &name.labels.service);
    let values = [prefixes.as_str(), subset, service, NAMESPACE, place, routing, cluster_id, target, full_target];
    let tags = CLUSTER_TAGS.into_iter().zip(values).filter(|(_, value)| !value.is_empty());
    tags.map(|((tag, ..), value)| (tag, value.to_owned())).collect()
}

/// The prefix of the statistics of an upstream's listener. `place` is a datacenter or a peer.
#[must_use]
pub fn upstream_prefix(service: &str, place: &str) -> String {
    format!("upstream.{}.{place}", qualified(service))
}

/// The tags of upstreams with their regular expressions, one for each of `filters`: the scopes before the prefix.
pub fn upstream_tags(filters: &[&str]) -> impl Iterator<Item = (&'static str, String)> {
    UPSTREAM_TAGS.into_iter().enumerate().flat_map(move |(part, tag)| {
        filters
            .iter()
            .map(move |filter| (tag, tag_regex(&format!(r"^{filter}\.upstream\."), UPSTREAM, "", (part, part))))
    })
}

/// The tags of an [`upstream_prefix`] with their values; `None`: the prefix has another form.
#[must_use]
pub fn of_upstream(prefix: &str) -> Option<Vec<(&'static str, String)>> {
    let mut parts: Vec<String> =
        prefix.strip_prefix("upstream.")?.rsplitn(UPSTREAM.len(), '.').map(Into::into).collect();
    parts.reverse();
    (parts.len() == UPSTREAM.len()).then(|| UPSTREAM_TAGS.into_iter().zip(parts).collect())
}

/// Builds the regular expression of a statistics tag. Envoy removes the first group from the statistic's name and takes
/// the second group as the tag's value: here the parts from `shown.0` to `shown.1`.
fn tag_regex(before: &str, parts: &[NamePart], after: &str, shown: (usize, usize)) -> String {
    let part = |(position, NamePart { end, quantifier }): (usize, &NamePart)| {
        let (single, optional) = (shown == (position, position), !quantifier.is_empty());
        let open = if single || (position == shown.0 && !optional) { "(" } else { "" };
        let outer = if !single && position == shown.0 && optional { "(" } else { "" };
        let close = if position == shown.1 { ")" } else { "" };
        let text = format!("{open}[^.]+{close}{end}");
        if optional { format!("{outer}(?:{text}){quantifier}") } else { text }
    };
    let parts: String = parts.iter().enumerate().map(part).collect();
    format!("{before}({parts}{after})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_group_is_the_value_of_the_tag() {
        let cluster = |shown| tag_regex(r"^cluster\.", CLUSTER, r"consul\.", shown);
        let hash = r"^cluster\.((?:([^.]+)~)?(?:[^.]+\.)??[^.]+\.[^.]+\.[^.]+\.[^.]+\.[^.]+\.consul\.)";
        assert_eq!(cluster((0, 0)), hash);
        let service = r"^cluster\.((?:[^.]+~)?(?:[^.]+\.)??([^.]+)\.[^.]+\.[^.]+\.[^.]+\.[^.]+\.consul\.)";
        assert_eq!(cluster((2, 2)), service);
        let target = r"^cluster\.(((?:[^.]+~)?(?:[^.]+\.)??[^.]+\.[^.]+\.[^.]+)\.[^.]+\.[^.]+\.consul\.)";
        assert_eq!(cluster((0, 4)), target);
    }
}
