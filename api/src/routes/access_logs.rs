//! Routes: single calls between services.

use weft_host::audit::Audit;

use super::{FROM, LOCAL, SERVICE, TO, param, task};
use crate::namespace::Named;
use crate::namespace::Namespaces::FullNames;
use crate::route::Access::{ServiceRead, ServiceWrite};
use crate::route::Verb::Get;
use crate::route::{Form, Route};
use crate::v1::{access_logs, outside};

pub(super) const ROUTES: &[Route] = &[
    Route::act(Get, "/v1/weft/refusals", ServiceRead, FullNames, task!(access_logs::refusals))
        .params(&[
            param("window", Form::Duration, "The time until now, from 10s to 1h; by default 1h."),
            SERVICE,
            FROM,
            TO,
            LOCAL,
        ])
        .answers("Refusals")
        .about("Show which callers the proxies have refused, and by which rule"),
    Route::act(Get, "/v1/weft/plain-callers", ServiceRead, FullNames, task!(access_logs::plain_callers))
        .params(&[param("window", Form::Duration, "The time until now, from 10s to 1h; by default 1h."), TO])
        .answers("PlainCallers")
        .about("Show the addresses that have reached permissive services without TLS"),
    Route::act(Get, "/v1/weft/outside", ServiceRead, FullNames, task!(outside::list))
        .params(&[
            param("window", Form::Duration, "The time until now, from 10s to 1h; by default 1h."),
            FROM,
            param("host", Form::Text, "With `from`: return only what decides about this `HOST:PORT`."),
        ])
        .answers("OutsideCalls")
        .about("Show which services have called which hosts outside the mesh"),
    Route::act(Get, "/v1/weft/tap", ServiceWrite, FullNames, task!(access_logs::tap))
        .params(&[
            param("service", Form::Required, "The service whose proxies are tapped.").names(Named::Service),
            FROM,
            TO,
            param("method", Form::Text, "Only requests with this HTTP method."),
            param("path", Form::Text, "Only requests whose path begins with this text."),
            param("status", Form::Text, "Only requests with this HTTP status, or with one of a class such as `5xx`."),
            param("max-rps", Form::Number, "The maximum number of requests per second, up to 1000; by default 100."),
        ])
        .answers_lines("TapLine", "application/x-ndjson")
        .statuses(&[429])
        .audit(Audit::Secret)
        .about("Stream the requests of a service's proxies as lines of JSON, for ten minutes at most"),
];
