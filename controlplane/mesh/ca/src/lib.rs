//! The certificate authority: roots, leaf signing, cross-signing and root rotation.
//!
//! ```text
//! CaConfig ─> config ─> CaSettings ─┐
//! CaState, now, serials, keys ──────┴─> rotation ─> the next CaState (proposed as a Command)
//! caller's identity, CSR ─> csr ─> leaf::Signer ─> SignedLeaf
//! keys of a CaState ─> seal ─> the encrypted form that is stored
//! ```
//!
//! Time, serial numbers and keys are arguments: decisions in this crate read no clock and draw no
//! random numbers. Randomness enters in three places, which the proposer of a command calls:
//! [`key::CaKey::generate`], [`rotation::PlanInputs::new`] and [`seal::Keyring::seal`].

pub mod cert;
pub mod config;
pub mod cross_sign;
pub mod csr;
mod der;
mod error;
pub mod id;
pub mod intermediate;
mod issue;
pub mod key;
pub mod leaf;
pub mod outside;
mod pem;
pub mod renewal;
pub mod retirement;
pub mod root;
pub mod rotation;
pub mod seal;
mod signature;
pub mod succession;
pub mod vault;

pub use error::CaError;
pub use key::{CaKey, KeySpec};
pub use pem::PemError;
