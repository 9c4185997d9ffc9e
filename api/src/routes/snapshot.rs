//! Routes: snapshots.

use super::{task, upload};
use crate::route::Access::Management;
use crate::route::Route;
use crate::route::Verb::{Get, Put};
use crate::v1::snapshot;

pub(super) const ROUTES: &[Route] = &[
    Route::act(Get, "/v1/snapshot", Management, task!(snapshot::save))
        .answers_bytes("application/x-gzip")
        .about("Save the cluster's state as a snapshot archive"),
    Route::upload(Put, "/v1/snapshot", Management, upload!(snapshot::restore))
        .bytes("application/x-gzip")
        .about("Replace the cluster's state with that of a snapshot archive"),
];
