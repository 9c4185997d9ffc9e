//! Passes a request of the web UI to the agent, with the credentials of the client.

use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use weft_http::{BoxError, Loopback};

use crate::body::Body;
use crate::{Client, REQUEST_TIMEOUT, Request, send};

impl Client {
    /// Returns the agent's response as it arrives, or status 502.
    pub async fn relay(self, request: http::Request<weft_http::Body>) -> http::Response<weft_http::Body> {
        // The browser's key expires with the command, and must not be exchanged for a token that lasts.
        let path = request.uri().path();
        let is_own_token = path == "/v1/acl/token/self";
        let is_other_token = path.starts_with("/v1/acl/token/") && !is_own_token;
        let is_acl_write = path.starts_with("/v1/acl/") && request.method() != Method::GET;
        if is_acl_write || is_other_token {
            let message = "Permission denied: \"weft ui\" passes on no tokens";
            return Loopback::error(StatusCode::FORBIDDEN, message.to_owned());
        }

        match self.forward(request, is_own_token).await {
            Ok(response) => response,
            Err(error) => Loopback::error(StatusCode::BAD_GATEWAY, error.to_string()),
        }
    }

    /// Sends a browser's request to the agent, with this client's credentials.
    async fn forward(
        &self,
        request: http::Request<weft_http::Body>,
        hide_secret: bool,
    ) -> Result<http::Response<weft_http::Body>, BoxError> {
        let (head, body) = request.into_parts();
        let target = format!("{}{}", self.path_prefix, head.uri.path_and_query().map_or("/", |path| path.as_str()));
        let headers = head.headers.iter().filter(|(name, _)| Loopback::relays(name));
        let headers = headers.map(|(name, value)| (name.clone(), value.clone())).collect();
        let body = Body::Bytes(Limited::new(body, Loopback::BODY_BYTES_MAX).collect().await?.to_bytes());

        let request = Request { client: self, method: head.method, target, headers, body, timeout: REQUEST_TIMEOUT };
        let request = request.param_if("hide-secret", hide_secret.then_some("true"));
        let response = send::connect_and_send(&request).await?;
        Ok(response.map(weft_http::Body::new))
    }
}
