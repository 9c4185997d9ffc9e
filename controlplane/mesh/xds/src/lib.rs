//! The xDS server of the control plane: the resource set of each proxy, the sessions of streams without IO, the ADS
//! service that runs them over gRPC, and the ledger of the resources that each proxy has acknowledged.
//!
//! ```text
//! Plan -> resources -> ResourceSet -> Session -> ADS stream -> Envoy
//!                                        └──> Ledger
//! ```

pub mod ads;
pub mod authenticator;
pub mod ledger;
pub mod resources;
pub mod session;
pub mod set;
pub mod source;
mod static_source;
pub mod wire;

pub use static_source::StaticSource;
