//! What the config entries of gateways mean together: which routes an API gateway has, and why it does not have others.
//! Nothing of this is stored. The REST API and the plan of a gateway compute it from the same state.
//!
//! ```text
//! api-gateway, routes, certificates ─┬─> bind ─> BoundListener ─> plan, `bound-api-gateway`
//!                                    └─> conditions ─> `Status`, notices
//! ```

mod binding;
pub mod hosts;
mod status;

pub use binding::{BoundListener, bind, route_authorizers, route_services};
pub(crate) use binding::{accepts_http, attaches, bind_tcp, check_protocol, domains, stays_bound};
pub use status::notices;
pub use status::{Condition, conditions};

/// The kind under which Consul shows the routes and certificates that are bound to the listeners of an API gateway.
pub const BOUND: &str = "bound-api-gateway";
