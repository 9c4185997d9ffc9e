//! The HTTP filter that lets Envoy's advisor hold or shed a request. It is off unless the advisor turns on the route that
//! enables it, and a request passes if the advisor fails.

use weft_mesh::plan::ListenerForm;
use weft_proto::any;
use weft_proto::envoy::core::HeaderValue;
use weft_proto::envoy::filter::http::ext_proc::ext_proc_per_route::Override;
use weft_proto::envoy::filter::http::ext_proc::external_processor::RouteCacheAction;
use weft_proto::envoy::filter::http::ext_proc::{
    ExtProcOverrides, ExtProcPerRoute, ExternalProcessor, HeaderForwardingRules,
};
use weft_proto::envoy::matcher::ListStringMatcher;
use weft_proto::envoy::matcher::string_matcher::MatchPattern;
use weft_proto::envoy::route::Route;
use weft_proto::message;
use weft_resilience::wire::{
    ADVISOR_CLUSTER, CALLER_ATTRIBUTE, CLUSTER_HEADER, DETAILS_ATTRIBUTE, SIZE_ATTRIBUTE, admission_key,
};

use super::{FilterSettings, Listener};
use crate::resources::common::{boolean, grpc_service, millis, pattern, runtime_percent};

pub(super) const NAME: &str = "weft.admission";

/// After this time, a request goes to the application without the advisor's answer.
const HOLD_MS: u64 = 21_000;
const _: () = assert!(weft_resilience::admission::HOLD_MAX.as_millis() < HOLD_MS as u128);

pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    let Listener::Inbound(spec) = listener else { return None };
    if !spec.has_admission_filter() {
        return None;
    }

    // The advisor needs no header, and the list cannot be empty.
    let allowed_headers =
        Some(message!(ListStringMatcher { patterns: vec![pattern(MatchPattern::Exact(":status".to_owned()))] }));
    Some(FilterSettings::Fixed(any(&message!(ExternalProcessor {
        grpc_service: Some(grpc_service(ADVISOR_CLUSTER.to_owned())),
        failure_mode_allow: true,
        message_timeout: Some(millis(HOLD_MS)),
        request_attributes: vec![CALLER_ATTRIBUTE.to_owned()],
        response_attributes: vec![DETAILS_ATTRIBUTE.to_owned(), SIZE_ATTRIBUTE.to_owned()],
        forward_rules: Some(message!(HeaderForwardingRules { allowed_headers })),
        route_cache_action: RouteCacheAction::Retain.into(),
        // The advisor is no part of the user's traces.
        emit_client_span: (spec.form != ListenerForm::AdvisedWithSpans).then(|| boolean(false)),
        stat_prefix: "admission".to_owned(),
    }))))
}

/// A copy of the route to the application's `cluster` with the filter, which matches while the advisor wants it to.
pub(in crate::resources) fn route(mut route: Route, cluster: String) -> Route {
    route.r#match.get_or_insert_default().runtime_fraction = Some(runtime_percent(admission_key(&cluster), 0));

    let metadata = message!(HeaderValue { key: CLUSTER_HEADER.to_owned(), value: cluster });
    let overrides = message!(ExtProcOverrides { grpc_initial_metadata: vec![metadata] });
    let config = message!(ExtProcPerRoute { r#override: Some(Override::Overrides(overrides)) });
    route.typed_per_filter_config.insert(NAME.to_owned(), any(&config));
    route
}
