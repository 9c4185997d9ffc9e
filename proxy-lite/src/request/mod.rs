//! The way of an HTTP request through the proxy, for HTTP/1.1 and HTTP/2 alike. Each phase has the file of its name:
//! `read`, `admit`, `route`, `authorize`, `limit`, `prepare`, `hold`, `connect`, `exchange`, `retry`, `reply` and `record`.
//! `serve` and `forward` call them in this order, and `failure` has the ways in which a request fails. The diagram is in
//! `docs/ARCHITECTURE.md`.

mod admit;
mod authorize;
mod body_rate;
mod connect;
mod divert;
mod exchange;
mod failure;
mod forward;
mod grpc_bridge;
mod hold;
pub(crate) mod limit;
mod local_request;
mod mirror;
mod prepare;
mod read;
mod record;
mod replay;
mod reply;
mod retry;
mod route;
mod route_changes;
mod route_check;
mod route_state;
mod serve;
mod spans;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod transfer;
mod wait;

pub(crate) use admit::Caller;
pub(crate) use authorize::Check;
pub(crate) use serve::{serve, serve_streams};
pub(crate) use spans::export as export_spans;
