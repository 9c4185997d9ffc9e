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
    let mut tags = extracted_tags(options.keeps_all_stats);
    tags.extend(source_tags(proxy));
    tags.extend(options.stats_tags.iter().map(|(name, value)| fixed_tag(name, value)));

    let mut config = json!({ "stats_tags": tags, "use_all_default_tags": true });
    if !options.keeps_all_stats {
        config["stats_matcher"] = essential_stats::matcher();
        config["histogram_bucket_settings"] = essential_stats::buckets();
    }
    config
}

/// The tags whose values Envoy extracts from the name of a statistic with a regular expression.
fn extracted_tags(keeps_all_stats: bool) -> Vec<Value> {
    // If an expression begins with a plain word, Envoy tries it only on the names that begin with this word.
    let filters: &[&str] = if keeps_all_stats { &["(?:tcp|http)"] } else { &["tcp", "http"] };

    let mut tags = Vec::new();
    for (label, regex) in stats::cluster_tags().chain(stats::upstream_tags(filters)) {
        // The label `consul_destination_service_subset` is the tag `consul.destination.service_subset`.
        let name = label.replacen('_', ".", 2);
        let is_essential = name.splitn(3, '.').last().is_some_and(|part| ESSENTIAL_TAGS.contains(&part));
        if keeps_all_stats || is_essential {
            tags.push(json!({ "tag_name": name, "regex": regex }));
        }
    }
    tags
}

/// The tags that identify the proxy's own service.
fn source_tags(proxy: &Proxy) -> [Value; 5] {
    let (namespace, service) = namespace::split(&proxy.service);
    [
        fixed_tag("local_cluster", &proxy.service),
        fixed_tag("consul.source.service", service),
        fixed_tag("consul.source.namespace", namespace),
        fixed_tag("consul.source.partition", PARTITION),
        fixed_tag("consul.source.datacenter", &proxy.datacenter),
    ]
}

fn fixed_tag(name: &str, value: &str) -> Value {
    json!({ "tag_name": name, "fixed_value": value })
}
