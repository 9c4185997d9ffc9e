//! How an agent resolves ACL tokens to permissions.

mod bearer;
pub mod binding;
mod control;
mod refusal_lines;

pub use bearer::{Bearer, BearerName, TokenLabel};
pub use control::{
    AccessControl, AccessOff, AgentToken, AuthMethodError, DownPolicy, LoginError, NoServer, OidcError, OidcLogin,
    SetTokenError, UnknownToken, Verified,
};
pub use refusal_lines::RefusalLines;
