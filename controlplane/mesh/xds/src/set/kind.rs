//! The table of supported xDS resource types, in push order.

use std::ops::{Index, IndexMut};

use serde::Serialize;

/// An xDS resource type that clients can subscribe to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
pub enum ResourceType {
    /// Switches of Envoy that change without a new listener (RTDS).
    Runtime,
    /// Certificates, keys and trust bundles (SDS).
    Secret,
    /// Upstream clusters (CDS).
    Cluster,
    /// The endpoints of a cluster (EDS).
    ClusterLoadAssignment,
    /// Listeners (LDS).
    Listener,
    /// HTTP route configurations (RDS).
    RouteConfiguration,
    /// The settings of HTTP filters (ECDS).
    ExtensionConfig,
}

use ResourceType::{Cluster, ClusterLoadAssignment, ExtensionConfig, Listener, RouteConfiguration, Runtime, Secret};

/// The protocol rules of an xDS resource type.
#[derive(Debug)]
pub struct Kind {
    /// The resource type.
    pub of: ResourceType,
    /// The short name of the resource type, used in logs and listings.
    pub short: &'static str,
    /// The type URL of the resource type in xDS requests and responses.
    pub type_url: &'static str,
    /// Whether clients can subscribe to all resources of the type with a wildcard. SotW responses of such a type
    /// contain all resources, and the client deletes those that are absent.
    pub wildcard: bool,
    /// The parent type, cluster or listener. After a new version of a parent, Envoy waits until it receives its
    /// resources of this type again (warming).
    pub parent: Option<ResourceType>,
    /// The type of references that delay a resource: it is sent after the client has the referenced resources of this
    /// type.
    pub points_to: Option<ResourceType>,
    /// The types that can refer to this type. A resource is removed only after the client has acknowledged the latest
    /// version of these types.
    pub referrers: &'static [ResourceType],
}

/// The xDS resource types in push order: make before break. Runtime layers and secrets come first because they do not
/// depend on other types, and a renewed certificate must not be delayed. Routes come after the clusters that they refer to.
pub static KINDS: [Kind; 7] = [
    Kind {
        of: Runtime,
        short: "rtds",
        type_url: "type.googleapis.com/envoy.service.runtime.v3.Runtime",
        wildcard: false,
        parent: None,
        points_to: None,
        referrers: &[],
    },
    Kind {
        of: Secret,
        short: "sds",
        type_url: "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret",
        wildcard: false,
        parent: None,
        points_to: None,
        referrers: &[Cluster, Listener],
    },
    Kind {
        of: Cluster,
        short: "cds",
        type_url: "type.googleapis.com/envoy.config.cluster.v3.Cluster",
        wildcard: true,
        parent: None,
        points_to: None,
        referrers: &[Listener, RouteConfiguration, ExtensionConfig],
    },
    Kind {
        of: ClusterLoadAssignment,
        short: "eds",
        type_url: "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
        wildcard: false,
        parent: Some(Cluster),
        points_to: None,
        referrers: &[Cluster],
    },
    Kind {
        of: Listener,
        short: "lds",
        type_url: "type.googleapis.com/envoy.config.listener.v3.Listener",
        wildcard: true,
        parent: None,
        points_to: Some(Cluster),
        referrers: &[],
    },
    Kind {
        of: RouteConfiguration,
        short: "rds",
        type_url: "type.googleapis.com/envoy.config.route.v3.RouteConfiguration",
        wildcard: false,
        parent: Some(Listener),
        points_to: Some(Cluster),
        referrers: &[Listener],
    },
    Kind {
        of: ExtensionConfig,
        short: "ecds",
        type_url: "type.googleapis.com/envoy.config.core.v3.TypedExtensionConfig",
        wildcard: false,
        parent: Some(Listener),
        points_to: Some(Cluster),
        // Envoy acknowledges a listener at once, but keeps the former one until the new one has its routes.
        referrers: &[Listener, RouteConfiguration],
    },
];

impl ResourceType {
    /// All xDS resource types, in push order.
    pub fn all() -> impl Iterator<Item = ResourceType> {
        KINDS.iter().map(|kind| kind.of)
    }

    /// The protocol rules of this resource type.
    pub fn kind(self) -> &'static Kind {
        &KINDS[self as usize]
    }

    /// The resource type with this type URL, if it is supported.
    pub fn from_type_url(type_url: &str) -> Option<Self> {
        let row = KINDS.iter().find(|kind| kind.type_url == type_url);
        row.map(|kind| kind.of)
    }
}

/// One value per xDS resource type.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PerType<T>([T; KINDS.len()]);

impl<T> PerType<T> {
    /// The values with their xDS resource types, in push order.
    pub fn iter(&self) -> impl Iterator<Item = (ResourceType, &T)> {
        ResourceType::all().zip(&self.0)
    }
}

impl<T> Index<ResourceType> for PerType<T> {
    type Output = T;

    fn index(&self, of: ResourceType) -> &T {
        &self.0[of as usize]
    }
}

impl<T> IndexMut<ResourceType> for PerType<T> {
    fn index_mut(&mut self, of: ResourceType) -> &mut T {
        &mut self.0[of as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weft_proto::{Name as _, envoy};

    #[test]
    fn the_table_is_in_the_order_of_the_enum() {
        for (row, kind) in KINDS.iter().enumerate() {
            assert_eq!(kind.of as usize, row);
            assert_eq!(ResourceType::from_type_url(kind.type_url), Some(kind.of));
        }
    }

    #[test]
    fn type_urls_match_the_messages() {
        let urls = [
            envoy::runtime::Runtime::type_url(),
            envoy::extension::tls::Secret::type_url(),
            envoy::cluster::Cluster::type_url(),
            envoy::endpoint::ClusterLoadAssignment::type_url(),
            envoy::listener::Listener::type_url(),
            envoy::route::RouteConfiguration::type_url(),
            envoy::core::TypedExtensionConfig::type_url(),
        ];
        let table: Vec<_> = KINDS.iter().map(|kind| kind.type_url).collect();
        assert_eq!(table, urls);
    }
}
