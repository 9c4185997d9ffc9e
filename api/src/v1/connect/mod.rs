//! `/v1/connect`: the certificate authority and intentions.

mod authorize;
pub(crate) mod ca;
pub(crate) mod intention;
pub(crate) mod intention_by_id;
pub(crate) mod intention_exact;
mod names;
pub(crate) mod revocation;
pub(crate) mod rotation;

pub(crate) use names::{guard, required, service};
