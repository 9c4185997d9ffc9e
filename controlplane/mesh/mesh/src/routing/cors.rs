//! Expresses the CORS policy of a route as further routes. So proxies need no filter, whose addition would close the
//! connections of a listener, and explanations and proofs see which requests the proxy answers itself.

use weft_model::config_entry::RouteCors;
use weft_names::patterns;

use super::{Action, HeaderCriterion, HeaderEdits, Matcher, Respond, Route};
use crate::text::Text;

const ORIGIN: &str = "origin";
const REQUEST_METHOD: &str = "access-control-request-method";
const REQUEST_HEADERS: &str = "access-control-request-headers";
const ALLOW_ORIGIN: &str = "access-control-allow-origin";
const ALLOW_CREDENTIALS: &str = "access-control-allow-credentials";
const EXPOSE_HEADERS: &str = "access-control-expose-headers";

type Headers = Vec<(String, String)>;

/// The routes for preflight requests and then those for other requests, each first for the allowed origins.
pub(super) fn apply(route: Route, cors: Option<&RouteCors>) -> Vec<Route> {
    let Some(cors) = cors else { return vec![route] };
    let of_allowed = |route: &Route, headers| {
        let mut route = with_headers(route.clone(), headers);
        route.criteria.headers.push(header(ORIGIN, origins(cors)?));
        Some(route)
    };
    let preflight = preflight(&route);
    let routes = [
        of_allowed(&preflight, [of_responses(cors), of_preflights(cors)].concat()),
        Some(with_headers(preflight, Vec::new())),
        of_allowed(&route, of_responses(cors)),
        Some(with_headers(route, Vec::new())),
    ];
    routes.into_iter().flatten().collect()
}

/// Answers the preflight requests that announce a request of this route.
fn preflight(route: &Route) -> Route {
    let mut criteria = route.criteria.clone();
    let methods = std::mem::replace(&mut criteria.methods, vec!["OPTIONS".to_owned()]);
    let announced = if methods.is_empty() || methods.iter().any(|method| method == "OPTIONS") {
        Matcher::Present
    } else {
        Matcher::Text(Text::regex(methods.join("|")))
    };
    criteria.headers.extend([header(ORIGIN, Matcher::Present), header(REQUEST_METHOD, announced)]);
    let action = Action::Respond(Respond { status: 204, body: String::new(), headers: Vec::new() });
    Route { name: route.name.clone(), criteria, callers: route.callers.clone(), action }
}

impl Route {
    /// Whether the proxy itself answers preflight requests by this route. Browsers send them without credentials.
    #[must_use]
    pub fn answers_preflights(&self) -> bool {
        matches!(self.action, Action::Respond(Respond { status: 204, .. }))
            && self.criteria.headers.iter().any(|header| header.name == REQUEST_METHOD && !header.invert)
    }
}

fn header(name: &str, matcher: Matcher) -> HeaderCriterion {
    HeaderCriterion { name: name.to_owned(), matcher, invert: false }
}

/// `None` if no origin is allowed.
fn origins(cors: &RouteCors) -> Option<Matcher> {
    if has_wildcard(&cors.allow_origins) {
        return Some(Matcher::Present);
    }

    let pattern = |text: &String| {
        let text = text.to_ascii_lowercase();
        let (scheme, host, port) = RouteCors::origin(&text)?;
        let (labels, rest) = host.strip_prefix('*').map_or(("", host), |domain| ("[a-z0-9_.-]+", domain));

        // The default port of a scheme is optional.
        let port = match (scheme, port) {
            ("http", None | Some(80)) => "(?::80)?".to_owned(),
            ("https", None | Some(443)) => "(?::443)?".to_owned(),
            _ => port.map(|port| format!(":{port}")).unwrap_or_default(),
        };
        Some(format!("{}://{labels}{}{port}", patterns::literal(scheme), patterns::literal(rest)))
    };

    let alternatives: Vec<_> = cors.allow_origins.iter().filter_map(pattern).collect();
    (!alternatives.is_empty()).then(|| Matcher::Text(Text::regex(format!("(?i:{})", alternatives.join("|")))))
}

fn of_responses(cors: &RouteCors) -> Headers {
    // With credentials, browsers take `*` as the name of a header.
    let exposed = cors.expose_headers.iter().filter(|name| !cors.allow_credentials || *name != "*");
    with_values([
        (ALLOW_ORIGIN, format!("%REQ({ORIGIN})%")),
        (ALLOW_CREDENTIALS, if cors.allow_credentials { "true" } else { "" }.to_owned()),
        (EXPOSE_HEADERS, listed(exposed)),
    ])
}

fn of_preflights(cors: &RouteCors) -> Headers {
    let allowed = |list: &[String], asked| if has_wildcard(list) { format!("%REQ({asked})%") } else { listed(list) };
    let age = if cors.max_age.is_zero() { String::new() } else { cors.max_age.0.as_secs().to_string() };
    with_values([
        ("access-control-allow-methods", allowed(&cors.allow_methods, REQUEST_METHOD)),
        ("access-control-allow-headers", allowed(&cors.allow_headers, REQUEST_HEADERS)),
        ("access-control-max-age", age),
    ])
}

fn has_wildcard(list: &[String]) -> bool {
    list.iter().any(|item| item == "*")
}

fn listed<'a>(items: impl IntoIterator<Item = &'a String>) -> String {
    items.into_iter().map(|item| item.replace('%', "%%")).collect::<Vec<_>>().join(", ")
}

fn with_values(headers: [(&str, String); 3]) -> Headers {
    headers.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Gives the responses of a route these CORS headers, in place of those of the application.
fn with_headers(mut route: Route, set: Headers) -> Route {
    let vary = ("vary".to_owned(), "Origin".to_owned());
    let headers = match &mut route.action {
        Action::Forward(forward) => {
            let remove = [ALLOW_ORIGIN, ALLOW_CREDENTIALS, EXPOSE_HEADERS].map(str::to_owned).into();
            forward.response_headers = forward.response_headers.with(&HeaderEdits { add: vec![vary], set, remove });
            return route;
        }
        Action::Redirect(redirect) => &mut redirect.headers,
        Action::Respond(respond) => &mut respond.headers,
    };
    match headers.iter_mut().find(|(name, _)| name.eq_ignore_ascii_case(&vary.0)) {
        Some((_, value)) => value.push_str(", Origin"),
        None => headers.push(vary),
    }
    headers.extend(set);
    route
}
