//! Routes: sessions.

use weft_host::audit::Audit;
use weft_state::Rows;

use super::task;
use crate::namespace::Namespaces::Refused;
use crate::route::Access::{SessionRead, SessionWrite};
use crate::route::Route;
use crate::route::Verb::Put;
use crate::v1::session;

pub(super) const ROUTES: &[Route] = &[
    Route::act(Put, "/v1/session/create", SessionWrite, Refused, task!(session::create))
        .optional_body("CreateRequest")
        .answers("Identified")
        .audit(Audit::Data)
        .about("Create a session"),
    Route::act(Put, "/v1/session/destroy/{session_id}", SessionWrite, Refused, task!(session::destroy))
        .answers("True")
        .audit(Audit::Data)
        .about("Destroy a session and release its locks"),
    Route::act(Put, "/v1/session/renew/{session_id}", SessionWrite, Refused, task!(session::renew))
        .answers("Sessions")
        .statuses(&[404])
        .audit(Audit::Heartbeat)
        .about("Renew a session: restart its TTL"),
    Route::read("/v1/session/info/{session_id}", SessionRead, Refused, session::info)
        .answers("Sessions")
        .about("Show a session, as a list that is empty if it does not exist"),
    Route::read("/v1/session/node/{node}", SessionRead, Refused, session::of_node)
        .answers("Sessions")
        .about("List the sessions of a node"),
    Route::read("/v1/session/list", SessionRead, Refused, session::list)
        .scans_all(Rows::Sessions)
        .answers("Sessions")
        .about("List all sessions"),
];
