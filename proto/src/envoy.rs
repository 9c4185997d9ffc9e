//! The protobuf packages of Envoy's v3 API, under short module names. Packages that weft does not use yet can be added
//! here.

use envoy_types::pb::envoy as v3;

/// The protobuf descriptors of clusters, listeners and route configurations. `tests/published_descriptors.rs` generates
/// the file.
pub const DESCRIPTORS: &[u8] = include_bytes!("envoy_descriptors.bin");

pub use envoy_types::pb::opentelemetry::proto::common::v1 as otlp_values;
pub use v3::admin::v3 as admin;
pub use v3::config::accesslog::v3 as accesslog;
pub use v3::config::bootstrap::v3 as bootstrap;
pub use v3::config::cluster::v3 as cluster;
pub use v3::config::common::matcher::v3 as http_matcher;
pub use v3::config::common::mutation_rules::v3 as mutation_rules;
pub use v3::config::core::v3 as core;
pub use v3::config::endpoint::v3 as endpoint;
pub use v3::config::listener::v3 as listener;
pub use v3::config::metrics::v3 as metrics;
pub use v3::config::ratelimit::v3 as rate_limit_service;
pub use v3::config::rbac::v3 as rbac;
pub use v3::config::route::v3 as route;
pub use v3::config::trace::v3 as trace;
pub use v3::data::accesslog::v3 as access_log_entry;
pub use v3::service::accesslog::v3 as access_log_service;
pub use v3::service::auth::v3 as authorization;
pub use v3::service::discovery::v3 as discovery;
pub use v3::service::ext_proc::v3 as external_processing;
pub use v3::service::load_stats::v3 as load_stats;
pub use v3::service::ratelimit::v3 as rate_limits;
pub use v3::service::runtime::v3 as runtime;
pub use v3::r#type::matcher::v3 as matcher;
pub use v3::r#type::v3 as kind;

/// The protobuf packages of Envoy's network, HTTP and listener filters.
pub mod filter {
    /// HTTP filters.
    pub mod http {
        use envoy_types::pb::envoy::extensions::filters::http as v3;

        pub use envoy_types::pb::envoy::extensions::filters::common::fault::v3 as fault_common;
        pub use v3::body_size_limit::v3 as body_size_limit;
        pub use v3::cors::v3 as cors;
        pub use v3::ext_authz::v3 as ext_authz;
        pub use v3::ext_proc::v3 as ext_proc;
        pub use v3::fault::v3 as fault;
        pub use v3::grpc_http1_bridge::v3 as grpc_http1_bridge;
        pub use v3::grpc_stats::v3 as grpc_stats;
        pub use v3::grpc_web::v3 as grpc_web;
        pub use v3::header_to_metadata::v3 as header_to_metadata;
        pub use v3::health_check::v3 as health_check;
        pub use v3::jwt_authn::v3 as jwt_authn;
        pub use v3::local_ratelimit::v3 as local_ratelimit;
        pub use v3::lua::v3 as lua;
        pub use v3::ratelimit::v3 as ratelimit;
        pub use v3::rbac::v3 as rbac;
        pub use v3::router::v3 as router;
        pub use v3::set_filter_state::v3 as set_filter_state;
        pub use v3::wasm::v3 as wasm;
    }

    /// Network filters.
    pub mod network {
        use envoy_types::pb::envoy::extensions::filters::network as v3;

        pub use v3::connection_limit::v3 as connection_limit;
        pub use v3::ext_authz::v3 as ext_authz;
        pub use v3::http_connection_manager::v3 as http_connection_manager;
        pub use v3::local_ratelimit::v3 as local_ratelimit;
        pub use v3::rbac::v3 as rbac;
        pub use v3::set_filter_state::v3 as set_filter_state;
        pub use v3::sni_cluster::v3 as sni_cluster;
        pub use v3::tcp_proxy::v3 as tcp_proxy;
        pub use v3::wasm::v3 as wasm;
    }

    /// Listener filters.
    pub mod listener {
        use envoy_types::pb::envoy::extensions::filters::listener as v3;

        pub use v3::http_inspector::v3 as http_inspector;
        pub use v3::original_dst::v3 as original_dst;
        pub use v3::proxy_protocol::v3 as proxy_protocol;
        pub use v3::tls_inspector::v3 as tls_inspector;
    }
}

/// The protobuf packages of Envoy's other extensions: cluster kinds, transport sockets, loggers, upstream options.
pub mod extension {
    use envoy_types::pb::envoy::extensions as v3;

    pub use v3::access_loggers::file::v3 as file_access_log;
    pub use v3::access_loggers::filters::cel::v3 as access_log_expression;
    pub use v3::access_loggers::grpc::v3 as grpc_access_log;
    pub use v3::access_loggers::open_telemetry::v3 as open_telemetry_access_log;
    pub use v3::access_loggers::stream::v3 as stream_access_log;
    pub use v3::clusters::aggregate::v3 as aggregate_cluster;
    pub use v3::common::matching::v3 as matching;
    pub use v3::common::ratelimit::v3 as rate_limit;
    pub use v3::filters::common::matcher::action::v3 as match_action;
    pub use v3::filters::common::set_filter_state::v3 as filter_state;
    pub use v3::http::early_header_mutation::header_mutation::v3 as early_header_mutation;
    pub use v3::http::header_formatters::preserve_case::v3 as preserve_case;
    pub use v3::matching::common_inputs::network::v3 as network_inputs;
    pub use v3::matching::input_matchers::ip::v3 as ip_matcher;
    pub use v3::rate_limit_descriptors::expr::v3 as rate_limit_expression;
    pub use v3::retry::host::previous_hosts::v3 as previous_hosts;
    pub use v3::string_matcher::lua::v3 as lua_matcher;
    pub use v3::tracers::opentelemetry::samplers::v3 as trace_samplers;
    pub use v3::transport_sockets::internal_upstream::v3 as internal_upstream;
    pub use v3::transport_sockets::proxy_protocol::v3 as proxy_protocol;
    pub use v3::transport_sockets::raw_buffer::v3 as raw_buffer;
    pub use v3::transport_sockets::tls::v3 as tls;
    pub use v3::upstreams::http::v3 as upstream_http;
    pub use v3::wasm::v3 as wasm;
}
