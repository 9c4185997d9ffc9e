//! The settings of the authorization service of a gateway's route. Envoy gets the same ones for a script.

use std::time::Duration;

use weft_proto::google::protobuf::Struct;
use weft_proto::google::protobuf::value::Kind;

use super::AuthorizationService;
use crate::decode::Fault;

const FIELDS: [&str; 8] =
    ["cluster", "timeout_ms", "is_forward_auth", "host", "path", "sign_in_url", "headers", "client_headers"];

/// The request to an HTTP service, and the use of its response. The texts may contain variables such as `{path}`.
#[derive(Debug)]
pub(crate) struct RouteCheck {
    /// Whether the method is GET and any status from 200 to 299 allows, instead of the client's method and status 200.
    pub(crate) is_forward_auth: bool,
    pub(crate) host: String,
    pub(crate) path: String,
    pub(crate) sign_in_url: String,
    /// The names of the headers for the application, in lower case. Each may end with `*`.
    pub(crate) headers: Vec<String>,
    pub(crate) client_headers: Vec<String>,
}

impl AuthorizationService {
    pub(crate) fn of_route(wire: &Struct) -> Result<Self, Fault> {
        if let Some(name) = wire.fields.keys().find(|name| !FIELDS.contains(&name.as_str())) {
            return Err(format!("{name} is not supported for the authorization service of a route"));
        }

        let field = |name: &str| wire.fields.get(name).and_then(|value| value.kind.as_ref());
        let text = |name: &str| if let Some(Kind::StringValue(text)) = field(name) { text.as_str() } else { "" };
        let names = |name: &str| text(name).split_terminator(',').map(str::to_owned).collect();
        let Some(Kind::NumberValue(timeout_ms)) = field("timeout_ms") else {
            return Err("the authorization service of a route needs timeout_ms".to_owned());
        };

        let is_grpc = text("path").is_empty();
        let check = RouteCheck {
            is_forward_auth: field("is_forward_auth") == Some(&Kind::BoolValue(true)),
            host: text("host").to_owned(),
            path: text("path").to_owned(),
            sign_in_url: text("sign_in_url").to_owned(),
            headers: names("headers"),
            client_headers: names("client_headers"),
        };
        Ok(Self {
            cluster: text("cluster").to_owned(),
            is_grpc,
            authority: text("cluster").to_owned(),
            timeout: Duration::try_from_secs_f64(timeout_ms / 1000.0)
                .map_err(|error| format!("timeout_ms: {error}"))?,
            error_status: 503,
            of_route: (!is_grpc).then_some(check),
            ..Self::default()
        })
    }
}
