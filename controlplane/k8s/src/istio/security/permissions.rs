//! Writes decisions about requests as the permissions of an intention.

use serde_json::{Value, json};
use weft_names::patterns::literal;

use super::decisions::{Decision, Decisions, Pattern, Test};
use super::jwt::Provider;

pub(super) const NO_ADDRESSES: &str =
    "intentions cannot test addresses; for callers without a proxy, use NetworkIntentions";
const ONE_PATH: &str = "a permission cannot combine a suffix or a template with another path";

pub(super) const fn action(allows: bool) -> &'static str {
    if allows { "allow" } else { "deny" }
}

/// The permissions, which name all providers so that each one's tokens are verified. `report` gets the reasons why they
/// deny more than the decisions.
pub(super) fn permissions(decisions: &Decisions<'_>, providers: &[&Provider<'_>], report: &dyn Fn(&str)) -> Vec<Value> {
    let mut list = Vec::new();
    for decision in &decisions.0 {
        if decision.tests.is_empty() {
            let mut with =
                |test| list.extend(permission(&Decision { tests: vec![test], ..*decision }, providers, report));
            with(Test::Token);
            // No path criterion allows an ambiguous path, such as one with `%2F`.
            if decision.result {
                with(Test::Methods(vec!["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"]));
            }
        }
        list.extend(permission(decision, providers, report));
    }
    list
}

/// `None` if no request can match, or if the permission would allow more than the decision.
fn permission(decision: &Decision<'_>, providers: &[&Provider<'_>], report: &dyn Fn(&str)) -> Option<Value> {
    let mut http = Value::Null;
    let mut paths = Vec::new();
    let mut headers = Vec::new();
    let mut claims = Vec::new();
    let mut providers = providers.to_vec();
    let mut loss = None;
    for test in &decision.tests {
        match test {
            Test::Methods(methods) => http["methods"] = json!(methods),
            Test::Path(Pattern::Exact(path)) => paths.push(("pathExact", json!(path))),
            Test::Path(Pattern::Prefix(path)) => paths.push(("pathPrefix", json!(path))),
            Test::Path(Pattern::Suffix(path)) => paths.push(("pathRegex", json!(format!(".*{}", literal(path))))),
            Test::PathRegex(pattern) => paths.push(("pathRegex", json!(pattern))),
            Test::Host(pattern) => {
                let mut host = header("host", *pattern);
                host["ignoreCase"] = true.into();
                headers.push(host);
            }
            Test::Header(name, pattern) => headers.push(header(name, *pattern)),
            Test::Token => {}
            Test::Issuer(issuer) => providers.retain(|provider| provider.issuer == *issuer),
            Test::Claim(path, value) => claims.push(json!({"path": path, "value": value})),
            Test::Address(..) => loss = Some(NO_ADDRESSES),
        }
    }

    let needs_token = decision.tests.iter().any(Test::needs_token);
    if needs_token && providers.is_empty() {
        return None;
    }
    if let Some(why) = if paths.len() > 1 { Some(ONE_PATH) } else { loss } {
        report(why);
        if decision.result {
            return None;
        }
    }

    if let Some((field, path)) = paths.pop() {
        http[field] = path;
    }
    if !headers.is_empty() {
        http["header"] = headers.into();
    }
    let mut jwt = Value::Null;
    if needs_token {
        jwt["providers"] =
            providers.iter().map(|provider| json!({"name": provider.name, "verifyClaims": claims})).collect();
    } else if http.is_null() {
        http["pathPrefix"] = "/".into();
    }
    Some(json!({"action": action(decision.result), "http": http, "jwt": jwt}))
}

fn header(name: &str, pattern: Pattern<'_>) -> Value {
    let (field, value) = match pattern {
        Pattern::Suffix("") => ("present", Value::from(true)),
        Pattern::Exact(text) => ("exact", text.into()),
        Pattern::Prefix(text) => ("prefix", text.into()),
        Pattern::Suffix(text) => ("suffix", text.into()),
    };
    json!({"name": name, field: value})
}
