//! Routes: the calls between services.

use weft_state::Rows;

use super::{FROM, LOCAL, NEEDS, SERVICE, TO, param, task};
use crate::namespace::Namespaces::FullNames;
use crate::route::Access::ServiceRead;
use crate::route::Verb::Get;
use crate::route::{Form, Param, Route};
use crate::v1::edges;

const SUBSET: Param = param("subset", Form::Text, "Only calls to this subset of the called service.");

pub(super) const ROUTES: &[Route] = &[
    Route::act(Get, "/v1/weft/edges", ServiceRead, FullNames, task!(edges::summary))
        .scans_all(Rows::Mesh)
        .params(&[
            param("window", Form::Duration, "The time until now, from 10s to 1h; by default 5m."),
            SERVICE,
            FROM,
            TO,
            LOCAL,
            NEEDS,
        ])
        .answers("Edges")
        .about("Show requests, errors and latency of the calls between each pair of services"),
    Route::act(Get, "/v1/weft/edges/history", ServiceRead, FullNames, task!(edges::history))
        .params(&[
            param("window", Form::Duration, "The time until now, from 10s to 1h; by default 1h."),
            SERVICE,
            FROM,
            TO,
            SUBSET,
            LOCAL,
        ])
        .answers("EdgeHistory")
        .about("Show requests, errors and latency of the calls between services over time"),
    Route::act(Get, "/v1/weft/edges/outgoing", ServiceRead, FullNames, task!(edges::outgoing))
        .scans_all(Rows::Mesh)
        .params(&[
            param("to-dc", Form::Required, "The datacenter of the called services."),
            param("window", Form::Duration, "The time until now, from 10s to 1h; by default 5m."),
            SERVICE,
            FROM,
            TO,
            SUBSET,
        ])
        .answers("Anything")
        .about("Return the raw counts of the calls to another datacenter, which adds them to its own"),
];
