//! Prometheus labels from the names of the mesh, like the tags of an Envoy that Consul has configured.

use weft_names::stats;
use weft_proto::envoy::core::Node;
use weft_proto::google::protobuf::value::Kind;

/// Prometheus labels with their values.
pub(crate) type Labels = Vec<(&'static str, String)>;

/// The Prometheus labels that every time series has: they name the service that the proxy belongs to.
pub(crate) fn of_proxy(node: &Node) -> Labels {
    let known = |key: &str| match &node.metadata.as_ref()?.fields.get(key)?.kind {
        Some(Kind::StringValue(text)) => Some(text.clone()),
        Some(_) | None => None,
    };
    let labels = [
        ("local_cluster", Some(node.cluster.clone())),
        ("consul_source_service", Some(weft_names::namespace::split(&node.cluster).1.to_owned())),
        ("consul_source_namespace", known("namespace")),
        ("consul_source_partition", known("partition")),
        ("consul_source_datacenter", known("datacenter")),
    ];
    labels.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// The Prometheus labels of statistics whose names begin with `scope.of`, such as `cluster.api`.
pub(super) fn of_scope(scope: &str, of: &str) -> Labels {
    let (own, parts) = match scope {
        "cluster" => ("envoy_cluster_name", of.parse().ok().map(|name| stats::of_cluster(&name))),
        "http" => ("envoy_http_conn_manager_prefix", stats::of_upstream(of)),
        "tcp" => ("envoy_tcp_prefix", stats::of_upstream(of)),
        "listener" => ("envoy_listener_address", None),
        "server" => return Vec::from_iter(of.strip_prefix("worker_").map(|id| ("envoy_worker_id", id.to_owned()))),
        _ => return Vec::new(),
    };
    let mut labels = vec![(own, of.to_owned())];
    labels.extend(parts.into_iter().flatten());
    labels
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn labels(scope: &str, of: &str) -> String {
        let labels = of_scope(scope, of)
            .into_iter()
            .skip(1)
            .map(|(name, value)| format!("{}={value}", name.strip_prefix("consul_").unwrap()));
        labels.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn mesh_names_are_split_into_labels() {
        assert_eq!(
            labels("cluster", "v1.api.default.dc1.internal.1-2.consul"),
            "destination_service_subset=v1 destination_service=api destination_namespace=default \
             destination_datacenter=dc1 destination_routing_type=internal destination_trust_domain=1-2 \
             destination_target=v1.api.default.dc1 destination_full_target=v1.api.default.dc1.internal.1-2"
        );
        assert!(
            labels("cluster", "f0e1d2c3~api.default.dc1.internal.1-2.consul")
                .starts_with("destination_custom_hash=f0e1d2c3 ")
        );
        assert_eq!(labels("cluster", "local_app"), "");
        assert_eq!(
            labels("http", "upstream.api.default.default.dc1"),
            "upstream_service=api upstream_namespace=default upstream_partition=default upstream_datacenter=dc1"
        );
        assert_eq!(labels("tcp", "public_listener"), "");
    }

    #[test]
    fn ports_and_escapes_are_neither_subset_nor_service() {
        for (target, wanted) in [
            ("_admin~api", "custom_hash=_admin service=api"),
            ("failover-target~_admin~v1.api", "custom_hash=failover-target~_admin service_subset=v1 service=api"),
            ("passthrough~_admin.api", "custom_hash=passthrough service=api"),
            ("_admin.v1.api", "service_subset=v1 service=api"),
            ("_.v1.api", "service=v1.api"),
            ("_admin~_.v1.api", "custom_hash=_admin service=v1.api"),
        ] {
            let found = labels("cluster", &format!("{target}.default.dc1.internal.1-2.consul"));
            assert_eq!(found.replace("destination_", "").split_once(" namespace=").unwrap().0, wanted);
        }
        assert!(labels("http", "upstream.v1.api.default.default.dc1").starts_with("upstream_service=v1.api "));
    }
}
