//! The network filter that stores values of a new connection for later filters and for clusters.

use weft_proto::any;
use weft_proto::envoy::core::substitution_format_string::Format;
use weft_proto::envoy::core::{DataSource, SubstitutionFormatString, data_source};
use weft_proto::envoy::extension::filter_state::FilterStateValue;
use weft_proto::envoy::extension::filter_state::filter_state_value::{Key, SharedWithUpstream, Value};
use weft_proto::envoy::filter::network::set_filter_state::Config;
use weft_proto::envoy::listener::Filter;
use weft_proto::message;

/// The address to which a cluster of the type `ORIGINAL_DST` connects.
pub(in crate::resources) const DESTINATION_ADDRESS: &str = "envoy.network.transport_socket.original_dst_address";

/// The cluster that replaces the configured one of a TCP proxy.
pub(in crate::resources) const TCP_CLUSTER: &str = "envoy.tcp_proxy.cluster";

/// Each value has a key, a format string, and whether internal listeners get it too.
pub(in crate::resources) fn filter(values: &[(&str, &str, SharedWithUpstream)]) -> Filter {
    let values = values.iter().map(|(key, format, shared)| value(key, format, *shared));
    let config = message!(Config { on_new_connection: values.collect() });
    super::network("envoy.filters.network.set_filter_state", any(&config))
}

pub(super) fn value(key: &str, format: &str, shared: SharedWithUpstream) -> FilterStateValue {
    let specifier = Some(data_source::Specifier::InlineString(format.to_owned()));
    let format = Some(Format::TextFormatSource(message!(DataSource { specifier })));
    let format = message!(SubstitutionFormatString { format });
    message!(FilterStateValue {
        key: Some(Key::ObjectKey(key.to_owned())),
        value: Some(Value::FormatString(format)),
        shared_with_upstream: shared.into(),
    })
}
