//! The protobuf message types of all protocols that weft uses, under short names.
//!
//! Envoy's v3 API comes from a published crate and is re-exported here, so that the rest of the code writes
//! `envoy::cluster::Cluster` and only this crate depends on the published one. weft's own messages are
//! generated from the `.proto` files in this crate.

pub mod address;
pub mod certificate;
mod codec;
mod decode;
pub mod envoy;
mod message;
pub mod peer;
pub mod probe;
pub mod stable;

/// Google's well-known protobuf types, which Envoy's messages embed.
pub mod google {
    pub use envoy_types::pb::google::api::expr::v1alpha1 as cel;
    pub use envoy_types::pb::google::protobuf;
    pub use envoy_types::pb::google::rpc;
}

/// The protobuf packages `xds.*`: xDS's unified matcher and related types.
pub use envoy_types::pb::xds;

/// The protobuf packages of the OpenTelemetry protocol (OTLP): metrics, traces, logs and their collector services.
pub use opentelemetry_proto::tonic as otlp;

pub use decode::Decode;
pub use google::protobuf::Any;
pub use prost::{Message, Name};

/// The key in the metadata of a cluster under which the built-in proxy finds `interval_ms` and `timeout_ms` of HTTP/2
/// keep-alive pings, if the cluster has no HTTP/2 options.
pub const PINGS_METADATA: &str = "weft.connection_keepalive";

/// The key in the filter settings of a route under which the built-in proxy finds the limit on request bodies.
pub const BODY_LIMIT: &str = "weft.body_limit";

/// The name of the filter that asks the authorization service of a gateway's route, whose settings are in the route.
pub const ROUTE_AUTHORIZER: &str = "weft.authorizer";

/// The name of the filter with the rate limits for each client of a gateway. A route names its limit.
pub const CLIENT_LIMITS: &str = "weft.client_limits";

/// The beginning of the name of an RBAC policy with an end. The seconds since 1970 and a colon follow.
pub const POLICY_UNTIL: &str = "weft:until:";

/// Packs a protobuf message into an `Any`, as Envoy's extension points require.
pub fn any<M: Message + Name>(message: &M) -> Any {
    message!(Any { type_url: M::type_url(), value: message.encode_to_vec() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_carries_the_type_url_envoy_looks_up() {
        let packed = any(&envoy::cluster::Cluster::default());
        assert_eq!(packed.type_url, "type.googleapis.com/envoy.config.cluster.v3.Cluster");
        assert!(packed.value.is_empty());
    }
}
