//! What a proxy keeps on disk to start without the control plane: its last configuration, its certificate and its key.
//!
//! ```text
//! Session, certificate ─> StateStore ─> StateDir ─> one file for each kind
//! StateDir ─> checks: undamaged, of this proxy, not expired ─> Session, certificate
//! ```

mod dir;
mod file;
mod store;

pub use dir::StateDir;
pub use file::{Saved, StateFileError};
pub(crate) use store::StateStore;
