//! The blocking query of a watch.

use std::convert::Infallible;

use axum::body::Body;
use http::{Request, StatusCode};
use http_body_util::BodyExt as _;
use serde_json::Value;
use tower::ServiceExt as _;
use weft_http::Router;
use weft_settings::watches::Query;

/// Runs the watch's query, which blocks until the result changes after `index`; returns the new index and the
/// result.
pub(super) async fn run(query: &Query, router: &Router, index: u64) -> Result<(u64, Value), String> {
    let mut request = Request::builder().uri(target(query, index));
    if !query.token.is_empty() {
        request = request.header("x-consul-token", query.token.reveal());
    }
    let request = request.body(Body::empty()).map_err(|error| error.to_string())?;

    let response = router.clone().oneshot(request).await.map_err(|never: Infallible| never.to_string())?;
    let status = response.status();
    let new_index = response.headers().get("x-consul-index").and_then(|index| index.to_str().ok()?.parse().ok());
    let body = response.into_body().collect().await.map_err(|error| error.to_string())?.to_bytes();

    match (status, new_index) {
        (StatusCode::OK, new_index) => {
            let result: Value = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
            let result = if query.single { result.get(0).cloned().unwrap_or_default() } else { result };
            Ok((new_index.unwrap_or(0), result))
        }
        // A 404 with an index means that the key does not exist yet.
        (StatusCode::NOT_FOUND, Some(new_index)) => Ok((new_index, Value::Null)),
        (status, _) => Err(format!("{status}: {}", String::from_utf8_lossy(&body))),
    }
}

fn target(query: &Query, index: u64) -> String {
    let index = (index > 0).then(|| ("index", index.to_string()));
    let params = query
        .params
        .iter()
        .cloned()
        .chain(index)
        .map(|(name, value)| if value.is_empty() { name.to_owned() } else { format!("{name}={value}") });
    let params = params.collect::<Vec<_>>().join("&");
    if params.is_empty() { query.path.clone() } else { format!("{}?{params}", query.path) }
}
