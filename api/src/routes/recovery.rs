//! Routes: the dry runs of dangerous operations, and the objects that a recovery has brought back.

use weft_state::Rows;

use super::{param, task};
use crate::namespace::Namespaces::FullNames;
use crate::route::Access::{Management, OperatorRead, PeeringRead};
use crate::route::Verb::{Get, Post};
use crate::route::{Form, Route};
use crate::v1::{impact, revived};

pub(super) const ROUTES: &[Route] = &[
    Route::act(Get, "/v1/weft/impact/calls", OperatorRead, FullNames, task!(impact::calls))
        .scans_all(Rows::Mesh)
        .answers("KnownCalls")
        .about("List the allowed calls of this datacenter that dry runs judge"),
    Route::act(Get, "/v1/weft/impact/promote", OperatorRead, FullNames, task!(impact::promote))
        .scans_all(Rows::Mesh)
        .params(&[param("force", Form::Bool, "The primary is not asked.")])
        .answers("Impact")
        .about("Say what the promotion of this datacenter would do"),
    Route::act(Get, "/v1/weft/impact/forget/{datacenter}", OperatorRead, FullNames, task!(impact::forget))
        .scans_all(Rows::Mesh)
        .answers("Impact")
        .statuses(&[404])
        .about("List the calls that would stop if a datacenter were forgotten"),
    Route::act(Get, "/v1/weft/impact/join", OperatorRead, FullNames, task!(impact::join))
        .scans_all(Rows::Mesh)
        .params(&[param("import", Form::Bool, "The intentions of this datacenter are imported first.")])
        .answers("Impact")
        .about("List the calls that would stop if this datacenter became a secondary"),
    Route::act(Get, "/v1/weft/impact/force-rotation", OperatorRead, FullNames, task!(impact::force_rotation))
        .scans_all(Rows::Mesh)
        .answers("Impact")
        .about("List the calls that would stop if the staged CA root were activated now"),
    Route::act(Get, "/v1/weft/impact/delete-peering/{name}", PeeringRead, FullNames, task!(impact::delete_peering))
        .scans_all(Rows::Mesh)
        .answers("Impact")
        .about("List the calls that would stop if a peering were deleted"),
    Route::look("/v1/weft/revived", Management, FullNames, revived::list)
        .scans_all(Rows::Config)
        .answers("Revived")
        .about("List the deleted tokens and rules that a restore or a new primary has brought back"),
    Route::act(Post, "/v1/weft/revived/keep", Management, FullNames, task!(revived::keep))
        .answers("Bool")
        .about("Keep the tokens and rules that have come back, and empty their list"),
];
