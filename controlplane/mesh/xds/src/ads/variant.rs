//! The two xDS variants, incremental (delta) and state of the world (SotW): how each reads requests and writes
//! responses.

use weft_proto::envoy::core::Node;
use weft_proto::google::rpc::Status;

use super::request::{DeltaDiscoveryRequest, DiscoveryRequest};
use crate::session::{Change, ErrorDetail, Protocol, Request, Response};
use crate::set::ResourceType;
use crate::wire::{DeltaFrame, SotwFrame};

/// An xDS variant, with its own ADS method.
pub(super) trait Variant: Send + 'static {
    const PROTOCOL: Protocol;
    type Request: prost::Message + Default + 'static;
    type Frame: prost::Message + Default + From<Response> + 'static;

    fn read(request: Self::Request) -> Incoming;
}

/// A decoded xDS request. `request` is `None` if its resource type is not supported.
pub(super) struct Incoming {
    pub(super) node: Option<Node>,
    pub(super) type_url: String,
    pub(super) request: Option<Request>,
}

/// Incremental xDS: the ADS method `DeltaAggregatedResources`.
pub(super) struct Delta;

/// State of the world: the ADS method `StreamAggregatedResources`.
pub(super) struct Sotw;

impl Variant for Delta {
    const PROTOCOL: Protocol = Protocol::Delta;
    type Request = DeltaDiscoveryRequest;
    type Frame = DeltaFrame;

    fn read(request: DeltaDiscoveryRequest) -> Incoming {
        let of = ResourceType::from_type_url(&request.type_url);
        Incoming {
            node: request.node.map(|node| (*node).into()),
            request: of.map(|of| Request {
                of,
                nonce: request.response_nonce,
                error_detail: request.error_detail.map(error_detail),
                change: Change::Delta {
                    subscribe: request.resource_names_subscribe,
                    unsubscribe: request.resource_names_unsubscribe,
                    initial: request.initial_resource_versions,
                },
            }),
            type_url: request.type_url,
        }
    }
}

impl Variant for Sotw {
    const PROTOCOL: Protocol = Protocol::Sotw;
    type Request = DiscoveryRequest;
    type Frame = SotwFrame;

    fn read(request: DiscoveryRequest) -> Incoming {
        let of = ResourceType::from_type_url(&request.type_url);
        Incoming {
            node: request.node.map(|node| (*node).into()),
            request: of.map(|of| Request {
                of,
                nonce: request.response_nonce,
                error_detail: request.error_detail.map(error_detail),
                change: Change::Sotw { names: request.resource_names, version: request.version_info },
            }),
            type_url: request.type_url,
        }
    }
}

fn error_detail(status: Status) -> ErrorDetail {
    ErrorDetail { code: status.code, message: status.message }
}
