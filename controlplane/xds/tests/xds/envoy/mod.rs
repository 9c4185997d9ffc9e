//! Tests with a real Envoy. `WEFT_ENVOY` is the path of the binary, which `make test` sets; the default is `envoy` on
//! PATH.

#[path = "../../../../mesh/tests/mesh/authz/draw.rs"]
mod draw;

mod accepts;
mod agrees;
mod backend;
mod caller;
mod headers;
mod paths;
mod proxy;
mod routes;
mod until;
