//! Snapshot archives: a gzipped tar of `meta.json`, `state.bin` and `SHA256SUMS`, as in Consul.
//!
//! ```text
//! state -> [encrypted] -> state.bin ─┐
//! metadata --------> meta.json ------┼-> tar -> gzip -> file
//! checksums of both -> SHA256SUMS ---┘
//! ```
//!
//! A cluster with a join secret encrypts the state, because it contains the private keys of the certificate authority.
//! Reading and writing are streamed, so neither holds the whole archive in memory. A restore uses nothing of an archive
//! before all of it is verified.

mod damage;
mod meta;
mod pack;
mod seal;
mod sums;
mod tar;
mod unpack;

pub use damage::Damage;
pub use meta::{Configuration, Meta, Peer};
pub use pack::{Content, pack};
pub use seal::open;
pub use unpack::{Unpacked, may_begin_with, unpack};

/// The largest state in a snapshot archive, in bytes.
pub const STATE_MAX_BYTES: u64 = 1 << 30;

const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";

#[cfg(test)]
mod tests;
