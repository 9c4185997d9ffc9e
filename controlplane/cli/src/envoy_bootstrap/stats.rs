//! Tags of Envoy's statistics. The parts of cluster and listener names become tags, so that a dashboard can select by
//! service instead of by cluster name.
//!
//! A cluster is named `[hash~][subset.]service.namespace.datacenter.routing.trust-domain.consul`. The statistics of an
//! upstream's listener have the prefix `upstream.service.namespace.partition.datacenter`.

use serde_json::{Value, json};

use super::options::Options;
use super::{Proxy, essential_stats};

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
const CLUSTER_TAGS: &[(&str, usize, usize)] = &[
    ("custom_hash", 0, 0),
    ("service_subset", 1, 1),
    ("service", 2, 2),
    ("namespace", 3, 3),
    ("datacenter", 4, 4),
    ("routing_type", 5, 5),
    ("trust_domain", 6, 6),
    ("target", 0, 4),
    ("full_target", 0, 6),
];
const UPSTREAM_TAGS: &[(&str, usize)] = &[("service", 0), ("namespace", 1), ("partition", 2), ("datacenter", 3)];

/// The tags that Envoy has by default: Consul's dashboards select by them, and they tell the time series apart.
const ESSENTIAL_TAGS: &[&str] = &["service_subset", "service", "datacenter", "target"];

/// Builds Envoy's `stats_config`: the built-in statistics tags, then those of the user.
pub(super) fn config(proxy: &Proxy, options: &Options) -> Value {
    let is_kept = |tag: &str| options.keeps_all_stats || ESSENTIAL_TAGS.contains(&tag);
    let clusters = CLUSTER_TAGS.iter().filter(|(tag, ..)| is_kept(tag)).map(|(tag, first, last)| {
        regex_tag(
            &format!("consul.destination.{tag}"),
            &tag_regex(r"^cluster\.", CLUSTER, r"consul\.", (*first, *last)),
        )
    });
    // If an expression begins with a plain word, Envoy tries it only on the names that begin with this word.
    let filters: &[&str] = if options.keeps_all_stats { &["(?:tcp|http)"] } else { &["tcp", "http"] };
    let upstreams = UPSTREAM_TAGS.iter().filter(|(tag, _)| is_kept(tag)).flat_map(|(tag, part)| {
        filters.iter().map(move |filter| {
            let regex = tag_regex(&format!(r"^{filter}\.upstream\."), UPSTREAM, "", (*part, *part));
            regex_tag(&format!("consul.upstream.{tag}"), &regex)
        })
    });
    let source = [
        ("local_cluster", proxy.service.as_str()),
        ("consul.source.service", &proxy.service),
        ("consul.source.namespace", "default"),
        ("consul.source.partition", "default"),
        ("consul.source.datacenter", &proxy.datacenter),
    ];
    let fixed =
        source.into_iter().chain(options.stats_tags.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let fixed = fixed.map(|(name, value)| json!({ "tag_name": name, "fixed_value": value }));
    let tags: Vec<_> = clusters.chain(upstreams).chain(fixed).collect();
    let mut config = json!({ "stats_tags": tags, "use_all_default_tags": true });
    if !options.keeps_all_stats {
        config["stats_matcher"] = essential_stats::matcher();
        config["histogram_bucket_settings"] = essential_stats::buckets();
    }
    config
}

fn regex_tag(name: &str, regex: &str) -> Value {
    json!({ "tag_name": name, "regex": regex })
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
