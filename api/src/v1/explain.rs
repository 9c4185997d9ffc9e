//! `/v1/weft/explain`: which rule allows or refuses calls from one service to another, and which route they take.

use std::collections::BTreeMap;

use http::Method;
use http::header::{HeaderName, HeaderValue};
use serde_json::{Value, json};
use weft_mesh::Mesh;
use weft_mesh::explain::{Action, Decision, Explanation, Leg, Obstacle, Question, Route, answer};
use weft_mesh::request::Request;
use weft_model::ServiceName;
use weft_model::acl::{AccessLevel, NamedResource, Permission};
use weft_model::config_entry::Kind;
use weft_model::names::WILDCARD;
use weft_state::StateView;
use weft_state::history::Revision;

use crate::access::{self, AclFilter};
use crate::answer::{Answer, Outcome};
use crate::call::Call;
use crate::error::ApiError;
use crate::query::hex;
use crate::v1::connect::{required, service};
use crate::v1::{provenance, revisions};
use crate::wire::explain::{ExplanationRow, LegRow, RouteRow, Routed, RuleRow, TargetRow, UpstreamRow};

/// The maximum number of names in the path of a claim.
const CLAIM_LEVELS_MAX: usize = 16;

/// Explains one HTTP request, or without one all calls from one service to another.
pub(crate) fn explain(call: &Call, view: &StateView<'_>) -> Outcome {
    let ((peer, from), to) = (caller(call, view)?, named(call, "to")?);
    call.require(view.state(), &intentions(&to))?;
    let request = request(call)?;
    let question = Question { from: &from, peer, to: &to, port: call.query.get("port"), request: request.as_ref() };
    let explanation = answer(&call.host.mesh, view, question);
    let (reader, decision) = (Reader(call.acl_filter(view.state())?), explanation.decision.clone());
    let mut row = reader.explanation(explanation, question);
    if hides_routes(&reader, view, &from) {
        row.routes = None;
        for text in row.fails.iter_mut().chain(&mut row.unknown) {
            "the reason is a route of a gateway that the token may not read".clone_into(text);
        }
    }
    let decision = decision.filter(|decision| reader.0.allows(&intentions(&decision.service)));
    if let Some(decision) = decision.as_ref().filter(|_| peer.is_empty()) {
        let decided_before = |revision: &Revision| {
            // The shared cache must not get values of a former state.
            let (past, mesh) = (view.state().as_of(revision.index - 1)?, Mesh::new(call.host.mesh.scope().clone()));
            answer(&mesh, &StateView::new(&past), question).decision
        };
        let readable = |(subject, revision)| {
            reader.0.allows(&revisions::permission(&subject, AccessLevel::Read)).then_some(revision)
        };
        let of_rule = provenance::last_change(view.state(), decision).and_then(readable);
        let is_detour =
            |revision: &Revision| decided_before(revision).is_none_or(|one| one.service != decision.service);
        let of_route = provenance::route_changes(view.state(), &to, decision).find(|(_, revision)| is_detour(revision));
        let of_route = of_route.and_then(readable);
        let row_of = |revision| revisions::row(&reader.0, revision);
        row.revision = of_rule.map(row_of);
        row.routed = of_route.map(|revision| Routed { service: decision.service.clone(), revision: row_of(revision) });
        let former = of_rule.into_iter().chain(of_route).max_by_key(|revision| revision.index).and_then(decided_before);
        row.before = former.filter(|former| former != decision).map(|former| reader.decision(former));
    }
    // Proxies enforce the current intentions, not former ones.
    if !call.flag("in-force")? || !call.query.text("as-of").is_empty() {
        return Ok(Answer::json(row));
    }
    let service = decision.map_or(to, |decision| decision.service);
    let in_force = provenance::in_force(call.host.server()?, view, &service);
    Ok(Answer::later(async move { Answer::json(ExplanationRow { in_force: Some(in_force.await), ..row }) }))
}

/// Whether the caller is a gateway whose config entries the token may not read.
fn hides_routes(reader: &Reader<'_>, view: &StateView<'_>, from: &ServiceName) -> bool {
    let may_read =
        |kind: Kind| kind.permission(from.as_str(), AccessLevel::Read).is_none_or(|need| reader.0.shows(&need));
    let is_of = |kind: Kind| view.config_entry(kind, from.as_str()).is_some();
    (is_of(Kind::IngressGateway) && !may_read(Kind::IngressGateway))
        || (is_of(Kind::ApiGateway) && !(may_read(Kind::ApiGateway) && may_read(Kind::HttpRoute)))
}

fn intentions(service: &ServiceName) -> Permission {
    Permission::Intention(service.to_string(), AccessLevel::Read)
}

fn invalid(parameter: &str, text: &str, reason: &str) -> ApiError {
    ApiError::bad_request(format!("{parameter} {text:?} is invalid: {reason}"))
}

/// The peer and the name of the caller. A service of a peer is `PEER/SERVICE`, as in the header `x-weft-rule`.
fn caller<'a>(call: &'a Call, view: &StateView<'_>) -> Result<(&'a str, ServiceName), ApiError> {
    match call.query.text("from").split_once('/') {
        Some((peer, name)) if view.peering(peer).is_some() && !name.is_empty() && !name.contains(['/', '*']) => {
            Ok((peer, name.into()))
        }
        Some(_) | None => Ok(("", named(call, "from")?)),
    }
}

/// The service in a required query parameter.
fn named(call: &Call, parameter: &str) -> Result<ServiceName, ApiError> {
    let name = required(call, parameter).and_then(|text| service(parameter, text));
    let name = name.map_err(|error| ApiError::bad_request(error.text))?;
    if name == WILDCARD {
        return Err(invalid(parameter, WILDCARD, "expected the name of one service"));
    }
    Ok(name)
}

/// The request that `method`, `path`, `header` and `claim` describe; `None` without these parameters.
fn request(call: &Call) -> Result<Option<Request>, ApiError> {
    let (method, path) = (call.query.text("method"), call.query.text("path"));
    let headers = call.query.all("header").map(header).collect::<Result<Vec<_>, _>>()?;
    let tokens = tokens(call)?;
    if method.is_empty() && path.is_empty() && headers.is_empty() && tokens.is_empty() {
        return Ok(None);
    }
    let method = if method.is_empty() { "GET" } else { method };
    if Method::from_bytes(method.as_bytes()).is_err() {
        return Err(invalid("method", method, "expected an HTTP method such as GET"));
    }
    let path = if path.is_empty() { "/" } else { path };
    if !path.starts_with('/') {
        return Err(invalid("path", path, "expected a path that begins with \"/\""));
    }
    if !is_normalized(path) {
        let reason = "proxies normalize paths before they match them; expected a path without \"//\", \"\\\", dot \
                      segments and escaped letters";
        return Err(invalid("path", path, reason));
    }
    let (hosts, headers): (Vec<_>, Vec<_>) = headers.into_iter().partition(|(name, _)| name == "host");
    let authority = hosts.first().map(|(_, host)| String::from_utf8_lossy(host).into_owned()).unwrap_or_default();
    Ok(Some(Request { method: method.to_ascii_uppercase(), path: path.to_owned(), authority, headers, tokens }))
}

/// The claims of the request's valid JWTs, from `claim=PROVIDER` or `claim=PROVIDER:CLAIM=VALUE`. A dot separates the
/// names of nested claims.
fn tokens(call: &Call) -> Result<BTreeMap<String, Value>, ApiError> {
    let mut tokens = BTreeMap::new();
    for text in call.query.all("claim") {
        let (provider, claim) = text.split_once(':').unwrap_or((text, ""));
        let mut claims: &mut Value = tokens.entry(provider.to_owned()).or_insert_with(|| json!({}));
        if claim.is_empty() {
            continue;
        }
        let named = claim.split_once('=').filter(|(names, _)| !names.is_empty() && !provider.is_empty());
        let (names, value) = named.ok_or_else(|| invalid("claim", text, "expected provider:claim=value"))?;
        if names.split('.').count() > CLAIM_LEVELS_MAX || names.split('.').any(str::is_empty) {
            return Err(invalid("claim", text, "expected at most 16 names, separated by dots"));
        }
        for name in names.split('.') {
            if !claims.is_object() {
                return Err(invalid("claim", text, "another claim is a part of this one"));
            }
            claims = &mut claims[name];
            if claims.is_null() {
                *claims = json!({});
            }
        }
        *claims = value.into();
    }
    Ok(tokens)
}

/// Parses `name:value`.
fn header(text: &str) -> Result<(String, Vec<u8>), ApiError> {
    let parsed = text.split_once(':').and_then(|(name, value)| {
        let name = HeaderName::from_bytes(name.trim().as_bytes()).ok()?;
        let value = HeaderValue::from_str(value.trim()).ok()?;
        Some((name.as_str().to_owned(), value.as_bytes().to_vec()))
    });
    parsed.ok_or_else(|| invalid("header", text, "expected name:value"))
}

/// Whether proxies match the path as it is written. They resolve dot segments, merge slashes and decode letters first.
fn is_normalized(path: &str) -> bool {
    let path = path.split('?').next().unwrap_or_default();
    let mut escaped = path.match_indices('%').filter_map(|(at, _)| path.as_bytes().get(at + 1..at + 3).and_then(hex));
    let is_decoded = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    !path.contains("//")
        && !path.contains('\\')
        && !path.split('/').any(|segment| matches!(segment, "." | ".."))
        && !escaped.any(is_decoded)
}

/// Converts an explanation to JSON, without the names of services that the token may not read.
struct Reader<'a>(AclFilter<'a>);

impl Reader<'_> {
    fn may_read(&self, service: &ServiceName) -> bool {
        self.0.shows(&access::service(service.as_str(), AccessLevel::Read))
    }

    fn explanation(&self, explanation: Explanation, question: Question<'_>) -> ExplanationRow {
        let Explanation { decision, obstacle, rules, upstream, routes } = explanation;
        let Question { from, peer, to, .. } = question;
        let obstacle = obstacle.map(|Obstacle { service, text, is_certain }| match self.may_read(&service) {
            true => (is_certain, text),
            false => (is_certain, "the reason is a setting of a service that the token may not read".to_owned()),
        });
        let text_if = |wanted| obstacle.clone().filter(|(is_certain, _)| *is_certain == wanted).map(|(_, text)| text);
        let upstream = UpstreamRow { sidecars: upstream.sidecars, configured: upstream.configured };
        let (routes, fault) = match routes {
            _ if !self.may_read(to) || !peer.is_empty() => (None, String::new()),
            Ok(routes) => (Some(routes.into_iter().map(|route| self.route(route)).collect()), String::new()),
            Err(fault) => (None, self.fault(fault)),
        };
        ExplanationRow {
            decision: decision.map(|decision| self.decision(decision)),
            fails: text_if(true),
            unknown: text_if(false),
            rules: rules.into_iter().map(RuleRow::from).collect(),
            upstream: (self.may_read(from) && peer.is_empty()).then_some(upstream),
            routes,
            fault,
            ..ExplanationRow::default()
        }
    }

    /// The reason why a discovery chain does not compile. It can name any service.
    fn fault(&self, fault: String) -> String {
        let all = Permission::Prefix(NamedResource::Service, String::new(), AccessLevel::Read);
        if self.0.shows(&all) { fault } else { "the config entries of the service contradict one another".to_owned() }
    }

    fn decision(&self, decision: Decision) -> RuleRow {
        if self.0.shows(&intentions(&decision.service)) {
            RuleRow::from(decision.rule)
        } else {
            RuleRow::hidden(decision.rule.verdict.action)
        }
    }

    fn route(&self, route: Route) -> RouteRow {
        let Route { position, name, conditions, share, action } = route;
        let percent = f64::from(share) / 10_000.0;
        let mut row = RouteRow { position, name, conditions, percent, ..RouteRow::default() };
        match action {
            Ok(Action::Forward { legs, timeouts, retries }) => {
                row.legs = legs.into_iter().map(|leg| self.leg(leg)).collect();
                row.timeouts = timeouts.into();
                row.retries = retries.map(Into::into);
            }
            Ok(Action::Answer { status }) => row.status = Some(status),
            Err(unmet) => row.unmet = Some(unmet),
        }
        row
    }

    fn leg(&self, leg: Leg) -> LegRow {
        let targets = leg.targets.into_iter().map(|(target, count)| {
            if !self.may_read(&target.service) {
                return TargetRow::default();
            }
            let reach = leg.remote.get(&target);
            TargetRow {
                datacenter: Some(target.datacenter).filter(|name| reach.is_some() && !name.is_empty()),
                mesh_gateway_mode: reach.map(|reach| reach.mode.as_str().into()),
                no_mesh_gateway_in: reach.and_then(|reach| reach.lacks_gateway.clone()),
                service: Some(target.service),
                service_subset: target.subset,
                healthy: Some(count.healthy),
                instances: Some(count.all),
            }
        });
        LegRow {
            percent: f64::from(leg.share) / 100.0,
            targets: targets.collect(),
            path: leg.path,
            decision: leg.decision.map(|decision| self.decision(decision)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::is_normalized;

    #[test]
    fn paths_that_proxies_change_are_found() {
        for same in ["/", "/a/b/", "/.well-known/x", "/a%20b", "/a%2Fb", "/a?x=//..", "/%"] {
            assert!(is_normalized(same), "{same}");
        }
        for changed in ["//a", "/a//b", "/a/../b", "/a/.", "/%61", "/a%2eb", "/a\\b"] {
            assert!(!is_normalized(changed), "{changed}");
        }
    }
}
