//! Routes: status.

use super::task;
use crate::namespace::Namespaces::Ignored;
use crate::route::Access::Open;
use crate::route::Route;
use crate::route::Verb::Get;
use crate::v1::status;

pub(super) const ROUTES: &[Route] = &[
    Route::act(Get, "/v1/status/leader", Open, Ignored, task!(status::leader))
        .answers("Text")
        .about("Show the leader's address; empty if there is no leader"),
    Route::act(Get, "/v1/status/peers", Open, Ignored, task!(status::peers))
        .answers("Texts")
        .about("List the addresses of the voters"),
];
