//! Tags of Envoy's statistics. The parts of cluster and listener names become tags, so that a dashboard can select by
//! service instead of by cluster name.

use serde_json::{Value, json};
use weft_names::{PARTITION, namespace, stats};

use super::options::Options;
use super::{Proxy, essential_stats};

/// The tags that Envoy has by default: Consul's dashboards select by them, and they tell the time series apart.
const ESSENTIAL_TAGS: &[&str] = &["service_subset", "service", "namespace", "datacenter", "target"];

/// Builds Envoy's `stats_config`: the built-in statistics tags, then those of the user.
pub(super) fn config(proxy: &Proxy, options: &Options) -> Value {
    let is_kept = |tag: &str| {
        options.keeps_all_stats || tag.splitn(3, '.').last().is_some_and(|part| ESSENTIAL_TAGS.contains(&part))
    };
    // If an expression begins with a plain word, Envoy tries it only on the names that begin with this word.
    let filters: &[&str] = if options.keeps_all_stats { &["(?:tcp|http)"] } else { &["tcp", "http"] };
    let extracted = stats::cluster_tags().chain(stats::upstream_tags(filters));
    let extracted =
        extracted.map(|(label, regex)| (label.replacen('_', ".", 2), regex)).filter(|(tag, _)| is_kept(tag));
    let (namespace, service) = namespace::split(&proxy.service);
    let source = [
        ("local_cluster", proxy.service.as_str()),
        ("consul.source.service", service),
        ("consul.source.namespace", namespace),
        ("consul.source.partition", PARTITION),
        ("consul.source.datacenter", &proxy.datacenter),
    ];
    let fixed =
        source.into_iter().chain(options.stats_tags.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let fixed = fixed.map(|(name, value)| json!({ "tag_name": name, "fixed_value": value }));
    let tags: Vec<_> = extracted.map(|(tag, regex)| json!({ "tag_name": tag, "regex": regex })).chain(fixed).collect();
    let mut config = json!({ "stats_tags": tags, "use_all_default_tags": true });
    if !options.keeps_all_stats {
        config["stats_matcher"] = essential_stats::matcher();
        config["histogram_bucket_settings"] = essential_stats::buckets();
    }
    config
}
