//! How an agent resolves ACL tokens to permissions.

mod bearer;
pub mod binding;
mod control;

pub use bearer::{Bearer, BearerName};
pub use control::{
    AccessControl, AccessOff, AgentToken, AuthMethodError, LoginError, NoServer, SetTokenError, UnknownToken, Verified,
};
