//! Begins and ends the audit record of a request, by its row in the route table.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use http::StatusCode;
use http::header::RETRY_AFTER;
use weft_host::Host;
use weft_host::audit::{Actor, Audit, AuditResult, Record, shortened_id, shown_accessor};
use weft_host::forwarded::{Caller, Origin};

use crate::access;
use crate::author::{self, Sender};
use crate::error::ApiError;
use crate::query::{Plus, Query, unescape};
use crate::route::Route;
use crate::trail::Trail;

/// The parameters that are recorded besides a route's own.
const COMMON_PARAMETERS: [&str; 4] = ["dc", "ns", "override", "cut"];

/// A route's own parameters that can hold values, and so secrets.
const VALUE_PARAMETERS: [&str; 6] = ["note", "filter", "header", "path", "claim", "accessor"];

/// Begins the record of a request.
pub(crate) fn begin(host: &Arc<Host>, route: &Route, query: &Query, sender: &Sender, request: &Request) -> Trail {
    if host.access.audit_log().is_none() {
        return Trail::default();
    }

    let is_dry_run = matches!(query.flag("dry-run"), Ok(true)) && route.has_parameter("dry-run");
    let record = Record {
        kind: if is_dry_run { Audit::Read } else { route.audit },
        actor: actor(request),
        verb: route.verb.as_str(),
        route: route.path,
        object: object(host, route, query, request.uri().path()),
        note: sender.note.clone(),
        ..Record::default()
    };
    Trail::new(Arc::clone(host), &sender.token, record)
}

/// Writes the record of a request that has this response.
pub(crate) fn finish(trail: &Trail, route: &Route, response: &Response) {
    let status = response.status();
    if status.is_success() {
        return trail.finish(status, "");
    }

    let is_health_report = status == StatusCode::TOO_MANY_REQUESTS
        && route.path.contains("/health")
        && !response.headers().contains_key(RETRY_AFTER);
    if is_health_report {
        return trail.finish(StatusCode::OK, "");
    }

    let error = response.extensions().get::<ApiError>();
    trail.finish(status, error.map_or("", |error| error.kind.name()));
}

/// Records a request that was refused because its query cannot be parsed.
pub(crate) fn record_invalid_query(host: &Arc<Host>, route: &Route, request: &Request, response: &Response) {
    let query = Query::parse_lossy(request.uri().query().unwrap_or_default());
    let headers = request.headers();
    let sender = Sender { token: access::of_request(&query, headers), note: author::note(route, &query, headers) };
    finish(&begin(host, route, &query, &sender, request), route, response);
}

/// Records a request that `http_config` has refused. Without a route, only the beginning of its path is known to be safe.
pub(crate) fn record_blocked(host: &Host, request: &Request, reason: &str) {
    let Some(log) = host.access.audit_log() else { return };

    let query = Query::parse_lossy(request.uri().query().unwrap_or_default());
    let mut actor = actor(request);
    actor.identify(&*host.access, &access::of_request(&query, request.headers()), &host.store.current());

    log.record(&Record {
        kind: if request.method().is_safe() { Audit::Read } else { Audit::Write },
        result: AuditResult::Denied,
        actor,
        verb: ["GET", "PUT", "POST", "DELETE"]
            .into_iter()
            .find(|verb| request.method().as_str() == *verb)
            .unwrap_or("*"),
        route: "*",
        object: request.uri().path().split_inclusive('/').take(3).collect(),
        status: Some(StatusCode::FORBIDDEN.as_u16()),
        reason: reason.to_owned(),
        ..Record::default()
    });
}

fn actor(request: &Request) -> Actor {
    let address = request.extensions().get::<Caller>().map(|caller| caller.0);
    Actor { address, origin: Origin::of(request.extensions(), request.headers()), ..Actor::default() }
}

/// The decoded path and the known parameters of a request, without what may be a secret.
fn object(host: &Host, route: &Route, query: &Query, path: &str) -> String {
    let fixed = route.fixed();
    let parameter = &route.path[fixed.len()..];
    let given = || path.strip_prefix(fixed).unwrap_or_default().split('/').next().unwrap_or_default();

    let mut object = if parameter.starts_with("{accessor_id}") {
        format!("{fixed}{}{}", shown_accessor(given(), &host.store.current()), route.suffix())
    } else if parameter.starts_with("{query") || fixed == "/v1/weft/group-tokens/" {
        format!("{fixed}{}{}", shortened_id(given()), route.suffix())
    } else if path.contains('%') {
        unescape(path, Plus::IsItself).unwrap_or_else(|_| path.to_owned())
    } else {
        path.to_owned()
    };
    if query.is_empty() {
        return object;
    }

    let mut separator = "?";
    for name in route
        .params
        .iter()
        .map(|parameter| parameter.name)
        .filter(|name| !COMMON_PARAMETERS.contains(name))
        .chain(COMMON_PARAMETERS)
    {
        if let Some(value) = query.get(name)
            && !VALUE_PARAMETERS.contains(&name)
        {
            object.extend([separator, name, if value.is_empty() { "" } else { "=" }, value]);
            separator = "&";
        }
    }
    object
}
