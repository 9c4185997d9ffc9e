//! Routes: events.

use weft_host::audit::Audit;

use super::{param, task};
use crate::namespace::Namespaces::Ignored;
use crate::route::Access::{EventRead, EventWrite};
use crate::route::Verb::{Get, Put};
use crate::route::{Form, Route};
use crate::v1::event;

pub(super) const ROUTES: &[Route] = &[
    Route::act(Put, "/v1/event/fire/{event}", EventWrite, Ignored, task!(event::fire))
        .params(&[
            param("node", Form::Text, "Only for agents whose node name matches this regular expression."),
            param("service", Form::Text, "Only for agents with a service whose name matches this regular expression."),
            param("tag", Form::Text, "Only for agents where a tag of that service matches this regular expression."),
        ])
        .bytes("application/octet-stream")
        .answers("Event")
        .audit(Audit::Data)
        .about("Fire a user event"),
    Route::act(Get, "/v1/event/list", EventRead, Ignored, task!(event::list))
        .blocking()
        .params(&[param("name", Form::Text, "Only events with this name.")])
        .answers("Events")
        .about("List the latest user events for this agent, oldest first"),
];
