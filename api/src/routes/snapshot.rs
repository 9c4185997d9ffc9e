//! Routes: snapshots.

use super::{task, upload};
use crate::namespace::Namespaces::FullNames;
use crate::route::Access::Management;
use crate::route::Verb::{Get, Put};
use crate::route::{Form, Param, Route, param};
use crate::v1::snapshot;

const ACCEPT_LOSS: Param =
    param("accept-loss", Form::Bool, "Restore a snapshot of Consul without the records that cannot be taken.");
const DEFAULT_POLICY: Param =
    param("default-intention-policy", Form::Text, "For a snapshot of Consul: Consul's policy, allow or deny.");
const ISOLATED: Param =
    param("isolated", Form::Bool, "Leave out the other datacenters and the peerings of the snapshot.");

pub(super) const ROUTES: &[Route] = &[
    Route::act(Get, "/v1/snapshot", Management, FullNames, task!(snapshot::save))
        .answers_bytes("application/x-gzip")
        .about("Save the cluster's state as a snapshot archive"),
    Route::upload(Put, "/v1/snapshot", Management, FullNames, upload!(snapshot::restore))
        .bytes("application/x-gzip")
        .params(&[ACCEPT_LOSS, DEFAULT_POLICY, ISOLATED])
        .about("Replace the cluster's state with that of a snapshot archive of weft or Consul"),
    // Not a parameter of the restore: Consul and older servers would ignore that, and replace their state.
    Route::upload(Put, "/v1/weft/snapshot/dry-run", Management, FullNames, upload!(snapshot::dry_run))
        .bytes("application/x-gzip")
        .params(&[DEFAULT_POLICY, ISOLATED])
        .answers("SnapshotReport")
        .about("Check a snapshot archive, and list the calls that a restore stops and what it takes from a snapshot of Consul"),
];
