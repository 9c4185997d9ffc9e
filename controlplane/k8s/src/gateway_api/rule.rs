//! Translates the matches and filters of a rule into routes of a `service-router`.

use std::cmp::Reverse;

use serde_json::{Map, Value, json};
use weft_model::config_entry::Kind;

use crate::config::kinds::checked;
use crate::kubernetes::{items, text};

/// The place of a match among all matches of a host: the smaller one comes first.
pub(super) type Precedence = (u8, Reverse<[usize; 4]>);

/// One match of a rule.
#[derive(Clone)]
pub(super) struct Match {
    pub(super) precedence: Precedence,
    /// `Match.HTTP` of a route.
    pub(super) criteria: Value,
}

/// The matches of a rule. A rule without any matches all requests.
pub(super) fn matches(rule: &Value, is_grpc: bool) -> Result<Vec<Match>, String> {
    let given = Some(items(&rule["matches"])).filter(|given| !given.is_empty()).unwrap_or(&[Value::Null]);
    let matches = given
        .iter()
        .map(|one| if is_grpc { grpc_match(one) } else { http_match(one) })
        .collect::<Result<Vec<_>, _>>()?;
    check(matches.iter().map(|one| json!({"Match": {"HTTP": one.criteria}}))).map(|()| matches)
}

fn http_match(given: &Value) -> Result<Match, String> {
    let value = given["path"]["value"].as_str().unwrap_or("/");
    let prefix = value.trim_end_matches('/');
    let (class, length, mut criteria) = match given["path"]["type"].as_str().unwrap_or("PathPrefix") {
        "Exact" => (0, 0, json!({"PathExact": value})),
        "RegularExpression" => (1, value.len(), json!({"PathRegex": value})),
        "PathPrefix" if prefix.is_empty() => (2, 0, json!({"PathPrefix": "/"})),
        "PathPrefix" => (2, prefix.len(), json!({"PathSegments": prefix})),
        other => return Err(format!("path.type: {other} is not supported")),
    };
    let headers = conditions(&given["headers"], str::to_lowercase)?;
    let parameters = conditions(&given["queryParams"], str::to_owned)?;
    let methods: Vec<_> = given["method"].as_str().into_iter().collect();
    let precedence = (class, Reverse([length, methods.len(), headers.len(), parameters.len()]));
    (criteria["Methods"], criteria["Header"], criteria["QueryParam"]) =
        (json!(methods), json!(headers), json!(parameters));
    Ok(Match { precedence, criteria })
}

fn grpc_match(given: &Value) -> Result<Match, String> {
    let service = text(&given["method"]["service"]);
    let method = text(&given["method"]["method"]);
    let or_any = |pattern: &str| if pattern.is_empty() { "[^/]+".to_owned() } else { format!("(?:{pattern})") };
    let mut criteria = match (given["method"]["type"].as_str().unwrap_or("Exact"), service, method) {
        (_, "", "") => json!({"PathPrefix": "/"}),
        // The name of a method has no character with a meaning in a regular expression.
        ("RegularExpression", ..) | ("Exact", "", _) => {
            json!({"PathRegex": format!("/{}/{}", or_any(service), or_any(method))})
        }
        ("Exact", _, "") => json!({"PathPrefix": format!("/{service}/")}),
        ("Exact", ..) => json!({"PathExact": format!("/{service}/{method}")}),
        (other, ..) => return Err(format!("method.type: {other} is not supported")),
    };
    let headers = conditions(&given["headers"], str::to_lowercase)?;
    let class = if service.is_empty() && method.is_empty() { 2 } else { 0 };
    let precedence = (class, Reverse([service.len(), method.len(), headers.len(), 0]));
    criteria["Header"] = json!(headers);
    Ok(Match { precedence, criteria })
}

/// The conditions for headers or query parameters. Of several for one name, only the first one counts.
fn conditions(given: &Value, normal: fn(&str) -> String) -> Result<Vec<Value>, String> {
    let mut all = Vec::<Value>::new();
    for one in items(given) {
        let name = normal(text(&one["name"]));
        let field = match one["type"].as_str().unwrap_or("Exact") {
            "Exact" => "Exact",
            "RegularExpression" => "Regex",
            other => return Err(format!("the type {other} of the match for {name} is not supported")),
        };
        if all.iter().all(|earlier| earlier["Name"] != name) {
            all.push(json!({"Name": name, field: one["value"]}));
        }
    }
    Ok(all)
}

/// What a rule does with its requests, besides choosing a backend.
#[derive(Clone, Default)]
pub(super) struct Filters {
    /// Fields of a route's `Destination`.
    pub(super) destination: Map<String, Value>,
    /// The route's `Redirect`.
    pub(super) redirect: Option<Value>,
    /// The route's `CORS`.
    cors: Option<Value>,
    /// The replacement of the matched prefix of the path.
    prefix: Option<String>,
    /// The `requestMirror` of each such filter.
    pub(super) mirrors: Vec<Value>,
}

impl Filters {
    pub(super) fn of_rule(rule: &Value) -> Result<Self, String> {
        let mut this = Self::default();
        for filter in items(&rule["filters"]) {
            match text(&filter["type"]) {
                "RequestMirror" => this.mirrors.push(filter["requestMirror"].clone()),
                "RequestRedirect" => this.add_redirect(&filter["requestRedirect"]),
                "CORS" => this.cors = Some(cors(&filter["cors"])),
                "URLRewrite" => this.add_rewrite(&filter["urlRewrite"]),
                _ => this.destination.extend([header_changes(filter)?]),
            }
        }
        if let Some((redirect, changes)) = this.redirect.as_mut().zip(this.destination.get("ResponseHeaders")) {
            redirect["Headers"] = reply_headers(changes);
        }
        let mut set = |field: &str, value: &Value| {
            this.destination.extend((!value.is_null()).then(|| (field.to_owned(), value.clone())))
        };
        let is_zero = |duration: &Value| !text(duration).contains(|digit: char| digit.is_ascii_digit() && digit != '0');
        let timeouts = &rule["timeouts"];
        let retry = &rule["retry"];
        if timeouts["request"].is_string() && is_zero(&timeouts["request"]) {
            set("NoTimeout", &json!(true))
        } else {
            set("RequestTimeout", &timeouts["request"])
        }
        if retry.is_object() {
            set("PerTryTimeout", &timeouts["backendRequest"]);
            set("NumRetries", &json!(retry["attempts"].as_u64().unwrap_or(1)));
            set("RetryOnStatusCodes", &retry["codes"]);
            set("RetryOnConnectFailure", &json!(true));
            set(
                "RetryBackOff",
                &if is_zero(&retry["backoff"]) { Value::Null } else { json!({"Base": retry["backoff"]}) },
            );
        } else if !is_zero(&timeouts["backendRequest"]) {
            // Without retries, a request has one try.
            set("RequestTimeout", &timeouts["backendRequest"]);
            set("NoTimeout", &json!(false));
        } else if timeouts["request"].is_null() && timeouts["backendRequest"].is_string() {
            set("NoTimeout", &json!(true));
        }
        if rule["sessionPersistence"].is_null() {
            Ok(this)
        } else {
            Err("sessionPersistence is not supported: use the loadBalancer of a ServiceResolver".to_owned())
        }
    }

    fn add_redirect(&mut self, given: &Value) {
        self.prefix = given["path"]["replacePrefixMatch"].as_str().map(str::to_owned);
        let is_usual = given["scheme"].as_str().is_some_and(|scheme| given["port"] == usual_port(scheme));
        self.redirect = Some(json!({
            "Scheme": given["scheme"], "Host": given["hostname"], "Path": given["path"]["replaceFullPath"],
            "Port": if is_usual { &Value::Null } else { &given["port"] },
            "Status": given["statusCode"].as_u64().unwrap_or(302),
        }));
    }

    fn add_rewrite(&mut self, given: &Value) {
        self.prefix = given["path"]["replacePrefixMatch"].as_str().map(str::to_owned);
        self.destination.insert("HostRewrite".to_owned(), given["hostname"].clone());
        if let Some(path) = given["path"]["replaceFullPath"].as_str() {
            self.destination.insert(
                "RegexRewrite".to_owned(),
                json!({"Pattern": "^.*$", "Substitution": path.replace('\\', "\\\\")}),
            );
        }
    }

    /// The routes of one match. `target` has the fields of `Destination` that name the backend.
    pub(super) fn routes(&self, criteria: &Value, target: &Map<String, Value>) -> Vec<Value> {
        let route = |(criteria, prefix): (Value, Option<String>)| {
            let (field, mut action, prefix_field) = match &self.redirect {
                Some(redirect) => ("Redirect", redirect.clone(), "PathPrefix"),
                None => (
                    "Destination",
                    self.destination.clone().into_iter().chain(target.clone()).collect(),
                    "PrefixRewrite",
                ),
            };
            action[prefix_field] = json!(prefix);
            let mut route = json!({"Match": {"HTTP": criteria}, field: action});
            if let Some(cors) = &self.cors {
                route["CORS"] = cors.clone();
            }
            route
        };
        self.with_prefixes(criteria).into_iter().map(route).flat_map(with_usual_port).collect()
    }

    /// The criteria with the text that replaces their prefix. Proxies replace text, and the Gateway API whole segments.
    fn with_prefixes(&self, criteria: &Value) -> Vec<(Value, Option<String>)> {
        let Some(new) = self.prefix.as_deref().map(|new| new.trim_end_matches('/')) else {
            return vec![(criteria.clone(), None)];
        };
        let with_path = |field: &str, path: String| {
            let mut criteria = criteria.clone();
            (criteria["PathSegments"], criteria[field]) = (Value::Null, json!(path));
            (criteria, Some("/".to_owned()))
        };
        match criteria["PathSegments"].as_str() {
            Some(old) if new.is_empty() => {
                vec![with_path("PathExact", old.to_owned()), with_path("PathPrefix", format!("{old}/"))]
            }
            Some(_) => vec![(criteria.clone(), Some(new.to_owned()))],
            None => vec![(criteria.clone(), Some(format!("{new}/")))],
        }
    }
}

fn cors(given: &Value) -> Value {
    json!({
        "AllowOrigins": given["allowOrigins"], "AllowMethods": given["allowMethods"],
        "AllowHeaders": given["allowHeaders"], "ExposeHeaders": given["exposeHeaders"],
        "AllowCredentials": given["allowCredentials"], "MaxAge": format!("{}s", given["maxAge"].as_u64().unwrap_or(5)),
    })
}

/// The headers that these changes give a response which has none.
fn reply_headers(changes: &Value) -> Value {
    let mut headers = Map::new();
    for (name, value) in ["Set", "Add"].iter().filter_map(|field| changes[field].as_object()).flatten() {
        let append = |first: &mut Value| *first = json!(format!("{},{}", text(first), text(value)));
        headers.entry(name.to_lowercase()).and_modify(append).or_insert_with(|| value.clone());
    }
    headers.into()
}

pub(super) const fn usual_port(scheme: &str) -> u64 {
    if scheme.eq_ignore_ascii_case("https") { 443 } else { 80 }
}

/// A redirect with a scheme and without a port leads to the usual port of the scheme, which its URL should not show. Proxies
/// can replace the port in the request's host but not remove it, so requests with a port get a route of their own.
fn with_usual_port(route: Value) -> Vec<Value> {
    let redirect = &route["Redirect"];
    let scheme = redirect["Scheme"].as_str().filter(|_| redirect["Host"].is_null() && redirect["Port"].is_null());
    let Some(scheme) = scheme else { return vec![route] };
    let mut replacing = route.clone();
    let has_port = json!({"Name": ":authority", "Regex": ".*:[0-9]+"});
    replacing["Redirect"]["Port"] = json!(usual_port(scheme));
    replacing["Match"]["HTTP"]["Header"] =
        items(&route["Match"]["HTTP"]["Header"]).iter().cloned().chain([has_port]).collect();
    vec![replacing, route]
}

/// The field of a route's destination or of a split for a filter that changes headers.
pub(super) fn header_changes(filter: &Value) -> Result<(String, Value), String> {
    let (field, given) = match text(&filter["type"]) {
        "RequestHeaderModifier" => ("RequestHeaders", &filter["requestHeaderModifier"]),
        "ResponseHeaderModifier" => ("ResponseHeaders", &filter["responseHeaderModifier"]),
        other => return Err(format!("the filter {other} is not supported here")),
    };
    // In the values of weft's entries, % begins a variable of Envoy.
    let pair = |one: &Value| (text(&one["name"]).to_owned(), json!(text(&one["value"]).replace('%', "%%")));
    let pairs = |list: &Value| items(list).iter().map(pair).collect::<Value>();
    Ok((field.to_owned(), json!({"Add": pairs(&given["add"]), "Set": pairs(&given["set"]), "Remove": given["remove"]})))
}

/// Checks routes as the servers will, so that a fault in one of them stops no other route of the same parent.
pub(super) fn check(routes: impl Iterator<Item = Value>) -> Result<(), String> {
    let fields = [("Name".to_owned(), json!("route")), ("Routes".to_owned(), routes.collect())];
    checked(Kind::ServiceRouter, fields.into_iter().collect()).map(drop)
}

/// A route that the caller's proxy answers with a status.
pub(super) fn respond(criteria: Value, status: u16) -> Value {
    json!({"Match": {"HTTP": criteria}, "Respond": {"Status": status}})
}

/// The fields of a `service-router` with these routes. Its last routes may get no requests, and its name may have no
/// instances: the status of each route reports the real faults.
pub(super) fn router(routes: &Value) -> Value {
    json!({"Routes": routes, "Meta": {weft_policy::lint::IGNORE_META: "shadowed-route,unknown-service"}})
}
