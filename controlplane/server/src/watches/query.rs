//! The blocking query of a watch.

use axum::body::Body;
use http::{Request, StatusCode};
use http_body_util::BodyExt as _;
use serde_json::Value;
use tower::ServiceExt as _;
use weft_endpoints::options::{DATACENTER, INDEX, NAMESPACE, STALE};
use weft_endpoints::{Target, catalog, event, health, kv, query};
use weft_http::Router;
use weft_settings::watches::{Query, Subject};

/// Runs the watch's query, which blocks until the result changes after `index`; returns the new index and the
/// result.
pub(super) async fn run(query: &Query, router: &Router, index: u64) -> Result<(u64, Value), String> {
    let mut request = Request::builder().uri(target(query, index));
    if !query.token.is_empty() {
        request = request.header("x-consul-token", query.token.reveal());
    }
    let request = request.body(Body::empty()).map_err(|error| error.to_string())?;

    let Ok(response) = router.clone().oneshot(request).await;
    let status = response.status();
    let new_index = response.headers().get("x-consul-index").and_then(|index| index.to_str().ok()?.parse().ok());
    let body = response.into_body().collect().await.map_err(|error| error.to_string())?.to_bytes();

    match (status, new_index) {
        (StatusCode::OK, new_index) => {
            let result: Value = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
            let result = if matches!(query.subject, Subject::Key(_)) {
                result.get(0).cloned().unwrap_or_default()
            } else {
                result
            };
            Ok((new_index.unwrap_or(0), result))
        }
        // A 404 with an index means that the key does not exist yet.
        (StatusCode::NOT_FOUND, Some(new_index)) => Ok((new_index, Value::Null)),
        (status, _) => Err(format!("{status}: {}", String::from_utf8_lossy(&body))),
    }
}

/// The path of the watch's query, for the log.
pub(super) fn path(query: &Query) -> String {
    endpoint(&query.subject).0
}

fn target(query: &Query, index: u64) -> String {
    let (path, mut parameters) = endpoint(&query.subject);
    NAMESPACE.write(&query.namespace, &mut parameters);
    DATACENTER.write(&query.datacenter, &mut parameters);
    STALE.write(&query.stale, &mut parameters);
    INDEX.write(&(index > 0).then_some(index), &mut parameters);
    parameters.after(&path)
}

/// The path and the own parameters of the endpoint that has the data.
fn endpoint(subject: &Subject) -> (String, query::Query) {
    fn parts<P, A>(target: impl Into<Target<P, (), A>>) -> (String, query::Query) {
        let target = target.into();
        (target.path, target.query)
    }

    match subject {
        Subject::Key(key) => parts(kv::GET.at(key)),
        Subject::KeyPrefix(prefix) => parts(kv::GET.at(prefix).with(&kv::Read { recurse: true, ..Default::default() })),
        Subject::Services => parts(catalog::SERVICES),
        Subject::Nodes => parts(catalog::NODES),
        Subject::Service { name, tags, passing_only } => {
            let instances = catalog::InstanceSelection { tags: tags.clone(), ..Default::default() };
            parts(health::SERVICE.at(name).with(&health::Selection { instances, passing: *passing_only }))
        }
        Subject::ChecksOfService(service) => parts(health::CHECKS.at(service)),
        Subject::ChecksInState(state) => parts(health::STATE.at(state)),
        Subject::Events(name) => parts(event::LIST.with(&event::Selection { name: name.clone() })),
    }
}
