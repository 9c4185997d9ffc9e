//! Admits one request of Envoy. Its stream of external processing has a message when the request arrives, and one when
//! the response begins. If the stream ends before that, the caller has left.

use tonic::Streaming;
use weft_proto::envoy::external_processing::processing_response::Response;
use weft_proto::envoy::external_processing::{ImmediateResponse, ProcessingRequest, ProcessingResponse};
use weft_proto::envoy::kind::{HttpStatus, StatusCode};
use weft_proto::google::protobuf::value::Kind;
use weft_proto::message;
use weft_resilience::admission::CallerId;
use weft_resilience::wire::{
    CALLER_ATTRIBUTE, DETAILS_ATTRIBUTE, SHED_DETAILS, SHED_TEXT, SIZE_ATTRIBUTE, UPLOAD_BYTES,
};

use super::Advisor;
use super::service::Responses;

/// Envoy forwards the request unchanged if the stream ends early.
pub(super) async fn admit(
    advisor: &Advisor,
    cluster: &str,
    mut messages: Streaming<ProcessingRequest>,
    responses: Responses<ProcessingResponse>,
) -> Option<()> {
    let respond = async |response| {
        let response = message!(ProcessingResponse { response: Some(response) });
        responses.send(Ok(response)).await.ok()
    };

    let request = messages.message().await.ok()??;
    let gate = advisor.applications.lock().gate_for(cluster, advisor.started.elapsed())?;
    let admitted = tokio::select! {
        admitted = gate.admit(CallerId::of(attribute(&request, CALLER_ATTRIBUTE))) => admitted,
        _ = messages.message() => return None,
    };
    let Some(admitted) = admitted else {
        advisor.applications.lock().count_shed(cluster);
        return respond(Response::ImmediateResponse(shed())).await;
    };
    respond(Response::RequestHeaders(Default::default())).await?;

    // Any other local reply of Envoy is a timeout, which counts like a caller that leaves.
    let response = messages.message().await.ok()??;
    let details = attribute(&response, DETAILS_ATTRIBUTE);
    let is_upload =
        matches!(value(&response, SIZE_ATTRIBUTE), Some(Kind::NumberValue(size)) if *size > UPLOAD_BYTES as f64);
    if is_upload || details.starts_with("upstream_reset") {
        admitted.excuse();
    } else if details == "via_upstream" {
        admitted.answered();
    }
    respond(Response::ResponseHeaders(Default::default())).await
}

fn attribute<'a>(message: &'a ProcessingRequest, name: &str) -> &'a str {
    if let Some(Kind::StringValue(text)) = value(message, name) { text } else { "" }
}

fn value<'a>(message: &'a ProcessingRequest, name: &str) -> Option<&'a Kind> {
    message.attributes.values().find_map(|attributes| attributes.fields.get(name)?.kind.as_ref())
}

fn shed() -> ImmediateResponse {
    message!(ImmediateResponse {
        status: Some(message!(HttpStatus { code: StatusCode::ServiceUnavailable.into() })),
        body: SHED_TEXT.into(),
        details: SHED_DETAILS.to_owned(),
    })
}
