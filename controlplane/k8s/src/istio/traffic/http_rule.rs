//! Converts the `http` rules of a VirtualService into those of an HTTPRoute.

use serde_json::{Value, json};
use weft_model::config_entry::Kind;
use weft_names::patterns::literal;

use super::delegate;
use super::virtual_service::Route;
use crate::gateway_api::backends::check_rule;
use crate::istio::field::Field;
use crate::istio::output::{Output, check, remove_empty};
use crate::kubernetes::Key;
use crate::kubernetes::resource::TRAFFIC_POLICY;

pub(in crate::istio) const METHODS: [&str; 9] =
    ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];
/// The conditions that Istio uses if `retryOn` is missing.
const DEFAULT_RETRY_ON: &str = "connect-failure,refused-stream,unavailable,cancelled";

impl Route<'_> {
    /// One rule for each match. If anything of it is lost, the rule has no backends: its requests must not reach a later one.
    pub(super) fn http_rules(&self, list: &Field<'_>, output: &mut Output) -> Vec<Value> {
        let mut rules = Vec::new();
        for (position, rule) in list.items().iter().enumerate() {
            for given in self.matches(rule) {
                match self.delegated_rules(rule, &given, output) {
                    Some(delegated) => rules.extend(delegated),
                    None => rules.push(self.http_rule(rule, &given, condition(&given), position, output)),
                }
            }
        }

        let for_all = json!([{"path": any_path()}]);
        if let Some(last) = rules.iter().position(|rule| rule["matches"] == for_all) {
            rules.truncate(last + 1);
        }
        rules
    }

    fn http_rule(
        &self,
        rule: &Field<'_>,
        given: &Field<'_>,
        condition: Value,
        position: usize,
        output: &mut Output,
    ) -> Value {
        let failing = json!({"matches": [condition]});
        let mut converted = failing.clone();
        self.add_action(rule, given, position, &mut converted, output);
        if self.is_converted(rule, given) {
            return converted;
        }
        rule.report("the requests that this rule may match get status 500");
        failing
    }

    /// The rules of a delegate, for one match of the rule that names it. `None` if there is no usable delegate.
    fn delegated_rules(&self, root: &Field<'_>, of_root: &Field<'_>, output: &mut Output) -> Option<Vec<Value>> {
        let outer = condition(of_root);
        if !root.get("delegate").is_set() || !of_root.is_converted() || !self.is_understood {
            return None;
        }

        let mut rules = Vec::new();
        for (position, rule) in delegate::rules(self.input, root)?.iter().enumerate() {
            for given in self.matches(rule) {
                let Some(condition) = delegate::combined(&outer, &given) else {
                    given.report("the match cannot be combined with that of the delegating rule, whose other requests get status 500");
                    rules.push(json!({"matches": [outer]}));
                    continue;
                };
                rules.push(self.http_rule(rule, &given, condition, position, output));
            }
        }
        Some(rules)
    }

    fn add_action(
        &self,
        rule: &Field<'_>,
        given: &Field<'_>,
        position: usize,
        converted: &mut Value,
        output: &mut Output,
    ) {
        rule.get("name").text();
        direct_response(&rule.get("directResponse"));
        rule.get("delegate").refuse_if_set("move the delegate's rules into this VirtualService");
        let mut filters = header_filters(&rule.get("headers"));
        filters.push(cors(&rule.get("corsPolicy")));

        if rule.get("redirect").is_set() {
            filters.push(redirect(&rule.get("redirect")));
        } else if !rule.get("directResponse").is_set() && !rule.get("delegate").is_set() {
            let mut backends = self.backends(&rule.get("route"), output);
            for (backend, item) in backends.iter_mut().zip(rule.get("route").items()) {
                backend["filters"] = header_filters(&item.get("headers")).into();
            }
            converted["backendRefs"] = backends.into();
            // Istio has no default timeout.
            converted["timeouts"]["request"] = rule.get("timeout").duration_text().as_deref().unwrap_or("0s").into();

            filters.push(rewrite(&rule.get("rewrite"), given, &converted["matches"][0]));
            filters.extend(self.mirrors(rule, output));
        }

        converted["filters"] = filters.clone().into();
        if let Err(why) = check_rule(&without_empty(converted.clone())) {
            rule.get("route").report(&why);
        }
        filters.push(self.traffic_policy(rule, position, output));
        converted["filters"] = filters.into();
    }

    fn mirrors(&self, rule: &Field<'_>, output: &mut Output) -> Vec<Value> {
        let mut mirrors = Vec::new();
        if rule.get("mirror").is_set() {
            let older = rule.get("mirrorPercent").percent().or(rule.get("mirror_percent").percent());
            mirrors.push((rule.get("mirror"), percentage(&rule.get("mirrorPercentage")).or(older)));
        }
        for mirror in rule.get("mirrors").items() {
            mirrors.push((mirror.get("destination"), percentage(&mirror.get("percentage"))));
        }

        let mut filters = Vec::new();
        for (destination, percent) in mirrors {
            let backend = self.backend(&destination, output);
            let numerator = (percent.unwrap_or(100.0) * 100.0).round() as u64;
            if numerator > 0 {
                let fields =
                    json!({"backendRef": backend, "fraction": {"numerator": numerator, "denominator": 10_000}});
                filters.push(filter("RequestMirror", "requestMirror", fields));
            }
        }
        filters
    }

    /// The filter for the faults, the retries and a rewrite by a regular expression, which the standard channel of the Gateway API lacks.
    fn traffic_policy(&self, rule: &Field<'_>, position: usize, output: &mut Output) -> Value {
        let spec = without_empty(json!({
            "fault": fault(&rule.get("fault")),
            "retry": retry(&rule.get("retries")),
            "regexRewrite": regex_rewrite(rule),
        }));
        if spec.is_null() {
            return spec;
        }

        let mut destination = spec["retry"].clone();
        destination["fault"] = spec["fault"].clone();
        destination["regexRewrite"] = spec["regexRewrite"].clone();
        if let Err(why) = check(Kind::ServiceRouter, &self.key, &json!({"routes": [{"destination": destination}]})) {
            rule.get("route").report(&why);
            return Value::Null;
        }

        let key = Key::new(&self.key.namespace, &format!("{:.200}-rule-{position}", rule.source.key.name));
        let name = output.add(&TRAFFIC_POLICY, &key, spec);
        filter(
            "ExtensionRef",
            "extensionRef",
            json!({"group": TRAFFIC_POLICY.group, "kind": TRAFFIC_POLICY.kind, "name": name}),
        )
    }
}

/// A rule without backends answers with status 500, which can stand in for another error.
fn direct_response(given: &Field<'_>) {
    given.get("body").get("string").text();
    if given.get("status").number().is_some_and(|status| status >= 400) {
        given.narrow("the requests get status 500 and no body; for a Service, use respond in a ServiceRouter");
    } else {
        given.refuse_if_set("use respond in a ServiceRouter");
    }
}

/// The match of an HTTPRoute, without the conditions that cannot be converted.
pub(super) fn condition(given: &Field<'_>) -> Value {
    given.get("name").text();
    for name in ["sourceLabels", "sourceNamespace"] {
        given.get(name).refuse_if_set("use callers in a ServiceRouter");
    }

    let mut condition = json!({"path": path(given).unwrap_or_else(any_path)});
    let method = given.get("method").get("exact");
    match method.text() {
        Some(name) if METHODS.contains(&name) => condition["method"] = name.into(),
        _ => method.refuse_if_set("expected a standard HTTP method"),
    }

    let mut headers = given.get("headers").entries();
    if given.get("authority").is_set() {
        headers.push(("host", given.get("authority")));
    } else if !headers.iter().any(|(name, _)| *name == "host")
        && let Some((name, _)) = headers.iter_mut().find(|(name, _)| *name == ":authority")
    {
        *name = "host";
    }
    for (list, fields) in [("headers", headers), ("queryParams", given.get("queryParams").entries())] {
        condition[list] = fields.iter().filter_map(|(name, field)| value_match(name, field)).collect();
    }
    without_empty(condition)
}

pub(in crate::istio) fn any_path() -> Value {
    json!({"type": "PathPrefix", "value": "/"})
}

fn path(given: &Field<'_>) -> Option<Value> {
    let uri = given.get("uri");
    let ignores_case = given.get("ignoreUriCase").flag() == Some(true);
    for (name, kind, rest) in [("exact", "Exact", ""), ("prefix", "PathPrefix", ".*")] {
        let Some(value) = uri.get(name).text() else { continue };
        if ignores_case {
            return regex(&uri, &format!("{}{rest}", in_any_case(value)));
        }
        if !is_plain_path(value) {
            return regex(&uri, &format!("{}{rest}", literal(value)));
        }
        return Some(json!({"type": kind, "value": value}));
    }
    regex(&uri, uri.get("regex").text()?)
}

/// The Gateway API rejects other paths, except in a regular expression.
pub(in crate::istio) fn is_plain_path(path: &str) -> bool {
    let has_plain_letters = path.chars().all(|letter| letter.is_ascii_alphanumeric() || "-/._~:@+,=".contains(letter));
    has_plain_letters && path.starts_with('/') && !path.contains("//") && !path.contains("./") && !path.ends_with('.')
}

fn in_any_case(text: &str) -> String {
    let mut pattern = String::new();
    for letter in literal(text).chars() {
        if letter.is_ascii_alphabetic() {
            pattern.extend(['[', letter.to_ascii_lowercase(), letter.to_ascii_uppercase(), ']']);
        } else {
            pattern.push(letter);
        }
    }
    pattern
}

fn value_match(name: &str, given: &Field<'_>) -> Option<Value> {
    if name.starts_with(['@', ':']) {
        given.refuse("routes cannot match JWT claims or pseudo-headers");
        return None;
    }

    let mut converted = match (given.get("exact").text(), given.get("regex").text()) {
        (Some(""), _) => regex(given, "^$")?,
        (Some(value), _) => json!({"type": "Exact", "value": value}),
        (None, Some(pattern)) if pattern != "*" => regex(given, pattern)?,
        (None, _) => regex(given, &format!("{}.*", literal(given.get("prefix").text().unwrap_or_default())))?,
    };
    converted["name"] = name.into();
    Some(converted)
}

fn regex(given: &Field<'_>, pattern: &str) -> Option<Value> {
    if pattern.is_empty() || weft_model::re2::translate(pattern).is_none() {
        given.report("weft's proxies do not support this regular expression");
        return None;
    }
    Some(json!({"type": "RegularExpression", "value": pattern}))
}

/// A filter; null if it has no settings.
fn filter(kind: &str, field: &str, settings: Value) -> Value {
    let settings = without_empty(settings);
    if settings.is_null() { settings } else { json!({"type": kind, field: settings}) }
}

fn without_empty(mut value: Value) -> Value {
    remove_empty(&mut value);
    value
}

fn header_filters(headers: &Field<'_>) -> Vec<Value> {
    vec![
        filter("RequestHeaderModifier", "requestHeaderModifier", header_changes(&headers.get("request"))),
        filter("ResponseHeaderModifier", "responseHeaderModifier", header_changes(&headers.get("response"))),
    ]
}

fn header_changes(given: &Field<'_>) -> Value {
    let mut changes = json!({"remove": given.get("remove").texts()});
    for operation in ["set", "add"] {
        let mut headers = Vec::new();
        for (name, field) in given.get(operation).entries() {
            let value = field.text().unwrap_or_default();
            if value.is_empty() || value.replace("%%", "").contains('%') {
                field.report("an HTTPRoute takes neither empty values nor Envoy's variables");
            }
            headers.push(json!({"name": name, "value": value.replace("%%", "%")}));
        }
        changes[operation] = headers.into();
    }
    changes
}

fn redirect(given: &Field<'_>) -> Value {
    if given.get("derivePort").text() == Some("FROM_REQUEST_PORT") {
        given.get("derivePort").report("a redirect with a scheme leads to the usual port of that scheme");
    }
    let settings = json!({
        "scheme": given.get("scheme").text(),
        "hostname": host(&given.get("authority")),
        "port": given.get("port").port(),
        "path": given.get("uri").text().map(full_path),
        "statusCode": given.get("redirectCode").number().unwrap_or(301),
    });
    filter("RequestRedirect", "requestRedirect", settings)
}

/// Istio replaces what the rule has matched: a prefix, or else the whole path.
fn rewrite(given: &Field<'_>, matched: &Field<'_>, condition: &Value) -> Value {
    let uri = given.get("uri");
    let is_regex = matched.get("uri").get("regex").is_set();
    let path = match (uri.text(), condition["path"]["type"].as_str()) {
        (Some(new), Some("PathPrefix")) => json!({"type": "ReplacePrefixMatch", "replacePrefixMatch": new}),
        (Some(new), Some("Exact")) => full_path(new),
        (Some(new), _) if is_regex => full_path(new),
        _ => {
            uri.refuse_if_set("only a plain, case-sensitive prefix can be rewritten");
            Value::Null
        }
    };
    filter("URLRewrite", "urlRewrite", json!({"hostname": host(&given.get("authority")), "path": path}))
}

/// Null unless the rule forwards its requests, and changes their paths only in this way.
fn regex_rewrite(rule: &Field<'_>) -> Value {
    let rewrite = rule.peek("rewrite");
    if rule.get("redirect").is_set() || rewrite.peek("uri").is_set() || !rewrite.peek("uriRegexRewrite").is_set() {
        return Value::Null;
    }
    let given = rewrite.get("uriRegexRewrite");
    json!({"pattern": given.get("match").text(), "substitution": given.get("rewrite").text()})
}

fn full_path(path: &str) -> Value {
    json!({"type": "ReplaceFullPath", "replaceFullPath": path})
}

fn host(authority: &Field<'_>) -> Option<String> {
    let host = authority.text()?;
    if host.contains(':') {
        authority.report("an HTTPRoute takes a host name without a port");
    }
    Some(host.to_lowercase())
}

fn cors(given: &Field<'_>) -> Value {
    let mut origins = given.get("allowOrigin").texts();
    for origin in given.get("allowOrigins").items() {
        origins.extend(origin.get("exact").text().or(origin_pattern(&origin)));
    }
    if origins.iter().any(|origin| *origin != "*" && origin.contains('*')) {
        given.report("a * inside an origin is a wildcard in weft, but not in Istio");
    }

    let settings = json!({
        "allowOrigins": origins,
        "allowMethods": given.get("allowMethods").texts(),
        "allowHeaders": given.get("allowHeaders").texts(),
        "exposeHeaders": given.get("exposeHeaders").texts(),
        "allowCredentials": given.get("allowCredentials").flag(),
        "maxAge": given.get("maxAge").duration().map(|age| age.as_secs().max(1)),
    });
    given.get("unmatchedPreflights").text();
    if origins.is_empty() { Value::Null } else { filter("CORS", "cors", settings) }
}

/// The origin for a regular expression or a prefix, which allows at most as much.
fn origin_pattern<'a>(origin: &Field<'a>) -> Option<&'a str> {
    let regex = origin.get("regex");
    match regex.text() {
        Some(".*" | ".+" | "^.*$") => return Some("*"),
        Some(_) => {
            regex.narrow("browsers are not told to allow these origins: list them in allowOrigins of the filter")
        }
        None => {}
    }

    let prefix = origin.get("prefix").text()?;
    origin.get("prefix").narrow("only the origin that equals the prefix is allowed");
    Some(prefix)
        .filter(|prefix| prefix.split_once("://").is_some_and(|(_, host)| !host.is_empty() && !host.contains('/')))
}

fn percentage(given: &Field<'_>) -> Option<f64> {
    given.is_set().then(|| given.get("value").percent().unwrap_or(0.0))
}

/// Without a percentage, a fault of Istio affects no request.
fn fault(given: &Field<'_>) -> Value {
    let delay = given.get("delay");
    let abort = given.get("abort");
    let parts = [
        ("delay", json!({"duration": delay.get("fixedDelay").duration_text()})),
        ("abort", json!({"status": abort.get("httpStatus").number()})),
    ];

    let mut fault = Value::Null;
    for (name, mut part) in parts {
        let given = given.get(name);
        let percent = percentage(&given.get("percentage")).or(given.get("percent").percent()).unwrap_or(0.0);
        if percent > 0.0 {
            part["percent"] = percent.into();
            fault[name] = part;
        }
    }
    fault
}

fn retry(given: &Field<'_>) -> Value {
    let mut conditions = Vec::new();
    let mut statuses = Vec::new();
    for condition in given.get("retryOn").text().unwrap_or(DEFAULT_RETRY_ON).split(',').map(str::trim) {
        match condition.parse::<u16>() {
            Ok(status) => statuses.push(status),
            Err(_) if condition == "retriable-status-codes" => {}
            Err(_) => conditions.push(condition),
        }
    }

    // Pods have no zones, so a retry can always reach any of them.
    given.get("retryRemoteLocalities").flag();

    let attempts = given.get("attempts").number().unwrap_or(0);
    if attempts == 0 && given.is_set() {
        given.note("a route cannot turn off all retries: a proxy that cannot connect still tries two more pods");
    }

    let retry = json!({
        "numRetries": attempts,
        "perTryTimeout": given.get("perTryTimeout").duration_text(),
        "retryOn": conditions,
        "retryOnStatusCodes": statuses,
        "retryBackOff": {"base": given.get("backoff").duration_text()},
        // Unlike weft, Istio also retries requests that are not idempotent.
        "retryMethods": ["GET", "HEAD", "OPTIONS", "PUT", "DELETE", "POST", "PATCH"],
    });
    if attempts == 0 { Value::Null } else { retry }
}
