//! Test workloads: the requests of the clients, and how their responses become outcomes.
//!
//! ```text
//! seed -> Load -> Workload::step -> Session -> Client -> server
//!                                     `-> Recorder
//! ```

pub mod append;
pub mod authz;
pub mod bulk;
pub mod catalog;
pub mod completion;
pub mod drive;
pub mod federation;
pub mod journal;
pub mod keys;
pub mod locks;
pub mod mesh;
pub mod modes;
pub mod operator;
pub mod register;
pub mod revocation;
pub mod session;
pub mod set;
pub mod spec;
pub mod store;
pub mod tokens;
pub mod txn;
pub mod wait;
pub mod watch;

pub use drive::Load;
pub use session::{ReplyResult, Session};
pub use spec::{Concurrency, Step, Workload};

use std::sync::Arc;

use store::{ConsulStore, EtcdStore, Mode, Store};

/// The workload with this name for a system under test; `None`: the system does not support it. `consul-stale` records
/// Consul's stale reads as linearizable, which the checkers must report.
#[must_use]
pub fn named(name: &str, system: &str) -> Option<Arc<dyn Workload>> {
    let store: Box<dyn Store> = match system {
        "weft" | "consul" => Box::new(ConsulStore::default()),
        "consul-stale" => Box::new(ConsulStore { reads: Some(Mode::Stale) }),
        "consul-consistent" => Box::new(ConsulStore { reads: Some(Mode::Consistent) }),
        "etcd" => Box::new(EtcdStore),
        _ => return None,
    };
    let weft = system == "weft";
    match name {
        "append" if weft => Some(Arc::new(append::AppendWorkload::default())),
        "authz" if weft => Some(Arc::new(authz::AuthzWorkload::default())),
        "bulk" if weft => Some(Arc::new(bulk::BulkWorkload::default())),
        "catalog" if weft => Some(Arc::new(catalog::CatalogWorkload::default())),
        "federation" if weft => Some(Arc::new(federation::FederationWorkload::new(store))),
        "lock" if weft => Some(Arc::new(locks::LocksWorkload::default())),
        "mesh" if weft => Some(Arc::new(mesh::MeshWorkload)),
        "modes" if weft => Some(Arc::new(modes::ModesWorkload::default())),
        "operator" if weft => Some(Arc::new(operator::OperatorWorkload::default())),
        "revocation" if weft => Some(Arc::new(revocation::RevocationWorkload::default())),
        "tokens" if weft => Some(Arc::new(tokens::TokensWorkload::default())),
        "watch" if weft => Some(Arc::new(watch::WatchWorkload::default())),
        "register" => Some(Arc::new(register::RegisterWorkload::new(store))),
        "set" => Some(Arc::new(set::SetWorkload::new(store))),
        _ => None,
    }
}
