//! Routes: snapshots.

use weft_host::audit::Audit;

use super::{task, upload};
use crate::namespace::Namespaces::FullNames;
use crate::route::Access::{Management, OperatorRead};
use crate::route::Verb::{Delete, Get, Put};
use crate::route::{Form, Param, Route, param};
use crate::v1::{backups, snapshot};

const ACCEPT_LOSS: Param =
    param("accept-loss", Form::Bool, "Restore a snapshot of Consul without the records that cannot be taken.");
const DEFAULT_POLICY: Param =
    param("default-intention-policy", Form::Text, "For a snapshot of Consul: Consul's policy, allow or deny.");
const ISOLATED: Param =
    param("isolated", Form::Bool, "Leave out the other datacenters and the peerings of the snapshot.");

pub(super) const ROUTES: &[Route] = &[
    Route::act(Get, "/v1/snapshot", Management, FullNames, task!(snapshot::save))
        .answers_bytes("application/x-gzip")
        .audit(Audit::Secret).about("Save the cluster's state as a snapshot archive"),
    Route::upload(Put, "/v1/snapshot", Management, FullNames, upload!(snapshot::restore))
        .bytes("application/x-gzip")
        .params(&[ACCEPT_LOSS, DEFAULT_POLICY, ISOLATED])
        .about("Replace the cluster's state with that of a snapshot archive of weft or Consul"),
    // Not a parameter of the restore: Consul and older servers would ignore that, and replace their state.
    Route::upload(Put, "/v1/weft/snapshot/dry-run", Management, FullNames, upload!(snapshot::dry_run))
        .bytes("application/x-gzip")
        .params(&[DEFAULT_POLICY, ISOLATED])
        .answers("SnapshotReport")
        .audit(Audit::Read).about("Check a snapshot archive, and list the calls that a restore stops and what it takes from a snapshot of Consul"),
    Route::act(Get, "/v1/weft/backups", OperatorRead, FullNames, task!(backups::list))
        .answers("Backups")
        .about("List the backup jobs with the age of their last backup"),
    // A report needs the same permission as a snapshot, so that each token that saves one can report it.
    Route::act(Put, "/v1/weft/backups/{job}", Management, FullNames, task!(backups::report))
        .body("BackupReport")
        .answers("Bool")
        .about("Report that a backup has succeeded or failed"),
    Route::act(Delete, "/v1/weft/backups/{job}", Management, FullNames, task!(backups::forget))
        .answers("Bool")
        .statuses(&[404])
        .about("Forget a backup job that no longer runs"),
];
