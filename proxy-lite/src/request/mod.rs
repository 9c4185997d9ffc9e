//! The way of an HTTP request through the proxy, for HTTP/1.1 and HTTP/2 alike.

mod admit;
mod authorize;
mod exchange;
mod forward;
mod grpc_bridge;
pub(crate) mod limit;
mod mirror;
mod own_request;
mod record;
mod replay;
mod reply;
mod retry;
mod route;
mod route_changes;
mod route_state;
mod serve;
mod spans;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub(crate) use admit::Caller;
pub(crate) use authorize::Check;
pub(crate) use serve::{serve, serve_streams};
pub(crate) use spans::export as export_spans;
