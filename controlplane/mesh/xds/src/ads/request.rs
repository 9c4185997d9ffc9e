//! Envoy's discovery requests with only the fields that weft reads. An Envoy lists its extensions in the node of a request,
//! about 60 KB in 2,000 strings, and these types copy none of them.

use std::collections::HashMap;

use bytes::Bytes;
use weft_names::holder::{LUA_MATCHER, NO_LUA_FEATURE};
use weft_proto::envoy::core::{self, node::UserAgentVersionType};
use weft_proto::google::protobuf::Struct;
use weft_proto::google::rpc::Status;
use weft_proto::message;

#[derive(prost::Message)]
pub(super) struct DeltaDiscoveryRequest {
    #[prost(message, optional, boxed, tag = "1")]
    pub(super) node: Option<Box<Node>>,
    #[prost(string, tag = "2")]
    pub(super) type_url: String,
    #[prost(string, repeated, tag = "3")]
    pub(super) resource_names_subscribe: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub(super) resource_names_unsubscribe: Vec<String>,
    #[prost(map = "string, string", tag = "5")]
    pub(super) initial_resource_versions: HashMap<String, String>,
    #[prost(string, tag = "6")]
    pub(super) response_nonce: String,
    #[prost(message, optional, tag = "7")]
    pub(super) error_detail: Option<Status>,
}

#[derive(prost::Message)]
pub(super) struct DiscoveryRequest {
    #[prost(string, tag = "1")]
    pub(super) version_info: String,
    #[prost(message, optional, boxed, tag = "2")]
    pub(super) node: Option<Box<Node>>,
    #[prost(string, repeated, tag = "3")]
    pub(super) resource_names: Vec<String>,
    #[prost(string, tag = "4")]
    pub(super) type_url: String,
    #[prost(string, tag = "5")]
    pub(super) response_nonce: String,
    #[prost(message, optional, tag = "6")]
    pub(super) error_detail: Option<Status>,
}

#[derive(prost::Message)]
pub(super) struct Node {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    cluster: String,
    #[prost(message, optional, tag = "3")]
    metadata: Option<Struct>,
    #[prost(string, tag = "6")]
    user_agent_name: String,
    #[prost(oneof = "UserAgentVersionType", tags = "7, 8")]
    user_agent_version_type: Option<UserAgentVersionType>,
    #[prost(message, repeated, tag = "9")]
    extensions: Vec<Extension>,
    #[prost(string, repeated, tag = "10")]
    client_features: Vec<String>,
}

#[derive(prost::Message)]
struct Extension {
    #[prost(bytes = "bytes", tag = "1")]
    name: Bytes,
    #[prost(bool, tag = "5")]
    disabled: bool,
}

impl From<Node> for core::Node {
    fn from(node: Node) -> Self {
        let Node { id, cluster, metadata, user_agent_name, user_agent_version_type, extensions, mut client_features } =
            node;
        let has_lua = extensions.iter().any(|extension| extension.name == LUA_MATCHER && !extension.disabled);
        if !extensions.is_empty() && !has_lua {
            client_features.push(NO_LUA_FEATURE.to_owned());
        }

        message!(Self { id, cluster, metadata, user_agent_name, user_agent_version_type, client_features })
    }
}
