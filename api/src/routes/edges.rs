//! Routes: the calls between services.

use super::{param, task};
use crate::route::Access::ServiceRead;
use crate::route::Verb::Get;
use crate::route::{Form, Param, Route};
use crate::v1::edges;

const SERVICE: Param = param("service", Form::Text, "Only calls from or to this service.");
const FROM: Param = param("from", Form::Text, "Only calls from this service.");
const TO: Param = param("to", Form::Text, "Only calls to this service.");

pub(super) const ROUTES: &[Route] = &[
    Route::act(Get, "/v1/weft/edges", ServiceRead, task!(edges::summary))
        .params(&[
            param("window", Form::Duration, "The time until now, from 10s to 1h; by default 5m."),
            SERVICE,
            FROM,
            TO,
        ])
        .answers("Edges")
        .about("Show requests, errors and latency of the calls between each pair of services"),
    Route::act(Get, "/v1/weft/edges/history", ServiceRead, task!(edges::history))
        .params(&[
            param("window", Form::Duration, "The time until now, from 10s to 1h; by default 1h."),
            SERVICE,
            FROM,
            TO,
        ])
        .answers("EdgeHistory")
        .about("Show requests, errors and latency of the calls between services over time"),
];
