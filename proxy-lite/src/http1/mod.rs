//! HTTP/1.1: heads and bodies without IO, the exchange of a request and its response, and the connections of a
//! listener.

mod authorization;
mod body;
mod bridge;
mod caller;
mod exchange;
mod fields;
mod forward;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) mod fuzz;
mod head;
mod local_reply;
mod mirror;
mod own_request;
mod path;
mod record;
mod replay;
mod request;
mod response;
mod retries;
mod route_changes;
mod route_state;
mod routing;
mod serve;
mod spans;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub(crate) use authorization::Check;
pub(crate) use body::is_token;
pub(crate) use caller::Caller;
pub(crate) use serve::{serve, serve_streams};
pub(crate) use spans::export as export_spans;

/// Why an HTTP message is invalid. Clients get this text in the response to an invalid request.
pub(crate) type ParseError = &'static str;
