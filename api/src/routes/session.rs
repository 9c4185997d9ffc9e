//! Routes: sessions.

use super::task;
use crate::route::Verb::Put;
use crate::route::{Access, Route};
use crate::v1::session;

pub(super) const ROUTES: &[Route] = &[
    Route::act(Put, "/v1/session/create", task!(session::create))
        .of_datacenter()
        .access(Access::SessionWrite)
        .optional_body("CreateRequest")
        .answers("Identified")
        .about("Create a session"),
    Route::act(Put, "/v1/session/destroy/{session_id}", task!(session::destroy))
        .of_datacenter()
        .access(Access::SessionWrite)
        .answers("True")
        .about("Destroy a session and release its locks"),
    Route::act(Put, "/v1/session/renew/{session_id}", task!(session::renew))
        .of_datacenter()
        .access(Access::SessionWrite)
        .answers("Sessions")
        .statuses(&[404])
        .about("Renew a session: restart its TTL"),
    Route::read("/v1/session/info/{session_id}", session::info)
        .access(Access::SessionRead)
        .answers("Sessions")
        .about("Show a session, as a list that is empty if it does not exist"),
    Route::read("/v1/session/node/{node}", session::of_node)
        .access(Access::SessionRead)
        .answers("Sessions")
        .about("List the sessions of a node"),
    Route::read("/v1/session/list", session::list)
        .access(Access::SessionRead)
        .answers("Sessions")
        .about("List all sessions"),
];
