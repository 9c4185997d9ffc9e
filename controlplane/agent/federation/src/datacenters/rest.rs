//! REST requests for other datacenters: those with the parameter `dc`, and the writes of a secondary for its primary.

use std::net::IpAddr;
use std::time::Duration;

use axum::body::Body;
use http::header::HeaderName;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use tokio::time::timeout;
use tower::ServiceExt as _;
use weft_agent_link::forward::{KEPT_MAX, add_default_token, remove_default_token};
use weft_host::forwarded::{FOR_PRIMARY, Forward as _, FromDatacenter, REPLICATED, Undelivered};
use weft_http::Router;
use weft_model::Datacenter;

use super::Datacenters;
use super::answer::text;

/// The header in which the primary says which index a secondary must copy to have a write.
const PRIMARY_INDEX: HeaderName = HeaderName::from_static("x-weft-primary-index");

/// How long a client may take to send a body that is not large.
const BODY_MAX: Duration = Duration::from_secs(30);

/// How long the answer to a write waits for the copy.
const COPY_MAX: Duration = Duration::from_secs(2);

impl Datacenters {
    /// Forwards an HTTP request to the datacenter `name`, within the concurrency limit for its kind of request.
    pub(super) async fn forward(self, name: Datacenter, request: Request<Body>) -> Response<Body> {
        let Some(link) = self.link(&name) else {
            return Undelivered::response("No path to datacenter".to_owned());
        };

        let is_blocking_parameter =
            |pair: &str| matches!(pair.split('=').next(), Some("index" | "wait" | "enforced" | "cut"));
        let is_blocking = request.uri().query().is_some_and(|query| query.split('&').any(is_blocking_parameter));

        // The request has not been authorized, so a body that never arrives must not take the place of other requests.
        let (mut head, mut body) = request.into_parts();
        let is_upload = body.size_hint().upper().is_none_or(|size| size > KEPT_MAX);
        if !is_upload {
            let Ok(Ok(read)) = timeout(BODY_MAX, body.collect()).await else {
                return text(StatusCode::REQUEST_TIMEOUT, "The request body did not arrive in time");
            };
            body = Body::from(read.to_bytes());
        }

        // The default token of an agent is for its federation: another datacenter would refuse it, and must not learn it.
        if self.registry().is_member(&name) {
            add_default_token(&mut head, &self.0.parts.acl)
        } else {
            remove_default_token(&mut head)
        }
        let request = Request::from_parts(head, body);

        let limit = if is_upload {
            &link.uploads
        } else if is_blocking {
            &link.blocking
        } else {
            &link.requests
        };
        let Ok(_permit) = limit.try_acquire() else {
            return text(
                StatusCode::TOO_MANY_REQUESTS,
                &format!("Too many requests are waiting for datacenter {name}"),
            );
        };

        let mut response = link.forwarder.pass_on(request).await;
        // Wait for replication, so that the client can read its own write in this datacenter.
        let index = response.headers_mut().remove(PRIMARY_INDEX);
        if let Some(index) = index.and_then(|index| index.to_str().ok()?.parse().ok()) {
            let is_copied = if self.is_copied(&name, index, COPY_MAX).await { "true" } else { "false" };
            response.headers_mut().insert(REPLICATED, HeaderValue::from_static(is_copied));
        }
        response
    }

    /// Answers a REST request that a server of another datacenter has forwarded.
    pub(super) async fn answer_rest(&self, rest: Router, mut request: Request<Body>, remote: IpAddr) -> Response<Body> {
        let is_copied = request.headers().contains_key(FOR_PRIMARY);
        FromDatacenter.mark(remote, &mut request);
        let Ok(mut response) = rest.oneshot(request).await;
        if is_copied && response.status().is_success() {
            response.headers_mut().insert(PRIMARY_INDEX, self.registry().store.current().primary_index().into());
        }
        response
    }
}
