//! Routes: the calls between services.

use super::{FROM, SERVICE, TO, param, task};
use crate::route::Access::ServiceRead;
use crate::route::Verb::Get;
use crate::route::{Form, Route};
use crate::v1::edges;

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
