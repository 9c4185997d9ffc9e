//! Permissions and routes whose requests all match an earlier one. Regular expressions and conditions for headers are
//! compared only for equality, so a shadowed rule can be missed, but no other one is reported.

use weft_mesh::chain;
use weft_mesh::routing::{Criteria, MILLION, PathCriterion, Route};
use weft_model::config_entry::{ConfigEntry, Kind, ServiceIntentions};
use weft_model::intention::{HttpPermission, Permission, Rule};

use super::{Code, Context};

/// The number of rules of a list that are compared, each with all earlier ones.
const RULES_MAX: usize = 1000;

/// The findings about the permissions or routes of an entry that can never match.
pub(super) fn of_entry(context: &Context<'_>, entry: &ConfigEntry) -> Vec<(Code, String)> {
    let mut problems = Vec::new();
    for intention in entry.document::<ServiceIntentions>().into_iter().flat_map(|entry| entry.intentions(0, 0)) {
        let Rule::Permissions(permissions) = &intention.rule else { continue };
        for (earlier, later) in shadowed(permissions, permission_covers) {
            let source = &intention.source;
            let message = format!("permission {earlier} of {source} matches the requests of permission {later} first");
            problems.push((Code::ShadowedPermission, message));
        }
    }

    if entry.kind() == Kind::ServiceRouter
        && let Ok(routing) = chain::chain(context.view, &entry.name().into(), &context.mesh.scope().datacenter).requests
    {
        problems.extend(of_routes(&routing.routes));
    }
    problems
}

fn of_routes(routes: &[Route]) -> Vec<(Code, String)> {
    let mut problems = Vec::new();
    for (covering, position) in shadowed(routes, route_covers) {
        let earlier = &routes[covering].name;
        let later = &routes[position].name;

        // A written route can compile to several with the same name. Only the last of them has the written match.
        let has_written_match = routes.get(position + 1).is_none_or(|next| next.name != *later);
        // The final route is the default one, which the user has not written.
        let is_default = routes.last().is_some_and(|default| default.name == *later);
        if has_written_match && !is_default {
            problems
                .push((Code::ShadowedRoute, format!("route {earlier} matches the requests of route {later} first")));
        }
    }
    problems
}

/// The position of each shadowed rule, after that of the first rule that covers it.
fn shadowed<T>(rules: &[T], covers: fn(&T, &T) -> bool) -> impl Iterator<Item = (usize, usize)> {
    let positions = 0..rules.len().min(RULES_MAX);
    positions
        .filter_map(move |later| Some((rules[..later].iter().position(|rule| covers(rule, &rules[later]))?, later)))
}

fn permission_covers(earlier: &Permission, later: &Permission) -> bool {
    let any = HttpPermission::default();
    let [wide, narrow] = [earlier, later].map(|permission| permission.http.as_ref().unwrap_or(&any));
    let Permission { action: _, http: _, jwt, audit } = earlier;
    let HttpPermission { path_exact: _, path_prefix: _, path_regex: _, header, methods } = wide;
    !audit
        && (jwt.is_none() || *jwt == later.jwt)
        && path_covers(&path_of(wide), &path_of(narrow))
        && alternatives_cover(methods, &narrow.methods)
        && conditions_cover(header, &narrow.header)
}

fn route_covers(earlier: &Route, later: &Route) -> bool {
    // The patterns name every field, so that a new condition cannot be left out.
    let Route { name, criteria, callers, action: _ } = earlier;
    let Criteria { path, ignore_case, methods, headers, query, cookies, is_grpc, share } = criteria;
    let narrow = &later.criteria;
    *name != later.name
        && *share == MILLION
        && (*ignore_case || !narrow.ignore_case || *path == any_path())
        && (narrow.is_grpc || !is_grpc)
        && path_covers(path, &narrow.path)
        && alternatives_cover(callers, &later.callers)
        && alternatives_cover(methods, &narrow.methods)
        && conditions_cover(headers, &narrow.headers)
        && conditions_cover(query, &narrow.query)
        && conditions_cover(cookies, &narrow.cookies)
}

fn any_path() -> PathCriterion {
    PathCriterion::Prefix("/".to_owned())
}

fn path_of(http: &HttpPermission) -> PathCriterion {
    if !http.path_exact.is_empty() {
        PathCriterion::Exact(http.path_exact.clone())
    } else if !http.path_prefix.is_empty() {
        PathCriterion::Prefix(http.path_prefix.clone())
    } else if !http.path_regex.is_empty() {
        PathCriterion::Regex(http.path_regex.clone())
    } else {
        any_path()
    }
}

fn path_covers(wide: &PathCriterion, narrow: &PathCriterion) -> bool {
    use PathCriterion::{Exact, Prefix, Regex, Segments};
    match (wide, narrow) {
        _ if wide == narrow || *wide == any_path() => true,
        (Prefix(prefix), Prefix(path) | Segments(path) | Exact(path)) => path.starts_with(prefix),
        (Segments(prefix), Segments(path) | Exact(path)) if prefix == path => true,
        (Segments(prefix), Prefix(path) | Segments(path) | Exact(path)) => path.starts_with(&format!("{prefix}/")),
        (Exact(_) | Regex(_), _) | (_, Regex(_)) => false,
    }
}

/// For lists of which a request has to meet one element; an empty list allows all.
fn alternatives_cover<T: PartialEq>(wide: &[T], narrow: &[T]) -> bool {
    wide.is_empty() || (!narrow.is_empty() && conditions_cover(narrow, wide))
}

/// For lists of which a request has to meet all elements.
fn conditions_cover<T: PartialEq>(wide: &[T], narrow: &[T]) -> bool {
    wide.iter().all(|condition| narrow.contains(condition))
}
