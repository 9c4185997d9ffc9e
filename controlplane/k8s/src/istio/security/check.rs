//! Reads a `CUSTOM` policy. Checking more requests than Istio is safe, so a condition that weft lacks is dropped.

use serde_json::{Value, json};

use super::authorizer::Authorizer;
use super::policy::Policy;
use crate::istio::field::Field;
use crate::istio::input::Input;
use crate::istio::output::remove_empty;
use crate::istio::traffic::Gateway;
use crate::kubernetes::api::Service;

/// The requests that an authorization service decides about.
pub(super) struct Check<'a> {
    pub(super) authorizer: Authorizer,
    /// The Service of the authorizer, if sidecars call it.
    pub(super) service_for_sidecars: Option<&'a Service>,
    /// The `rules` of a TrafficPolicy's `extAuthz`; `None` for all requests.
    pub(super) rules: Option<Vec<Value>>,
}

impl<'a> Check<'a> {
    /// The error says why one of the selected workloads or gateways cannot ask the provider.
    pub(super) fn read(input: &'a Input<'a>, gateways: &[Gateway], policy: &Policy<'_>) -> Result<Self, String> {
        let provider = policy.spec.get("provider");
        let authorizer = Authorizer::read(input, provider.get("name").text().unwrap_or_default())?;

        let has_sidecars = input.workloads.iter().any(|workload| workload.is_meshed() && policy.selects(workload));
        let service_for_sidecars = if has_sidecars { authorizer.check_for_sidecars(input)? } else { None };
        if gateways.iter().any(|gateway| policy.applies_to(gateway)) {
            authorizer.for_gateways()?;
            authorizer.differences_at_gateways().iter().for_each(|difference| provider.narrow(difference));
        }

        if authorizer.fails_open() {
            provider.narrow("requests are refused while the authorization service fails, despite failOpen");
        }
        if has_sidecars && authorizer.lacks_redirect_header() {
            provider.narrow("the checks lack X-Auth-Request-Redirect, so test where a login returns to");
        }

        let list = policy.spec.get("rules");
        let rules: Vec<_> = list.items().iter().flat_map(rules).collect();
        let is_for_all = rules.iter().any(Value::is_null) || !list.is_understood();
        if has_sidecars && !is_for_all {
            list.narrow("a sidecar asks the authorization service about all requests, not only about these");
        }
        Ok(Self { authorizer, service_for_sidecars, rules: if is_for_all { None } else { Some(rules) } })
    }
}

/// One rule for each operation. Null stands for all requests.
fn rules(rule: &Field<'_>) -> Vec<Value> {
    drop_condition(&rule.get("from"));

    let mut absent = None;
    for when in rule.get("when").items() {
        match absent_header(&when) {
            Some(name) if absent.is_none() => absent = Some(name),
            _ => drop_condition(&when),
        }
    }

    let mut rules: Vec<_> = rule.get("to").items().iter().map(|to| operation(&to.get("operation"))).collect();
    if rules.is_empty() {
        rules.push(Value::Null);
    }
    for rule in &mut rules {
        rule["withoutHeaders"] = json!([absent]);
        remove_empty(rule);
    }
    rules
}

/// The header of a condition that holds if the request lacks it.
fn absent_header(when: &Field<'_>) -> Option<String> {
    let name = when.get("key").text()?.strip_prefix("request.headers[")?.strip_suffix(']')?;
    let is_absent = when.get("notValues").texts() == ["*"] && !when.get("values").is_set();
    is_absent.then(|| name.to_lowercase())
}

fn operation(given: &Field<'_>) -> Value {
    drop_condition(&given.get("ports"));
    drop_condition(&given.get("notPorts"));
    json!({
        "hosts": listed(&given.get("hosts"), host),
        "notHosts": excluded(&given.get("notHosts"), host),
        "paths": listed(&given.get("paths"), path),
        "notPaths": excluded(&given.get("notPaths"), path),
        "methods": listed(&given.get("methods"), method),
        "notMethods": excluded(&given.get("notMethods"), method),
    })
}

/// A value for a Gateway that matches at least the same requests.
struct Translated {
    text: String,
    is_wider: bool,
}

type Translate = fn(&str) -> Option<Translated>;

/// An empty list matches all requests.
fn listed(list: &Field<'_>, translate: Translate) -> Vec<String> {
    let texts = list.texts();
    let Some(values) = texts.iter().map(|text| translate(text)).collect::<Option<Vec<_>>>() else {
        drop_condition(list);
        return Vec::new();
    };

    let mut unique = Vec::new();
    for value in values {
        if value.is_wider && !texts.contains(&value.text.as_str()) {
            list.narrow(&format!("all requests for {} are checked", value.text));
        }
        if !unique.contains(&value.text) {
            unique.push(value.text);
        }
    }
    if unique.iter().any(|text| text == "*") { Vec::new() } else { unique }
}

/// An exception must not grow, so one that cannot be translated exactly is dropped.
fn excluded(list: &Field<'_>, translate: Translate) -> Vec<String> {
    let texts = list.texts();
    let mut values = Vec::new();
    for text in &texts {
        match translate(text) {
            Some(value) if !value.is_wider => values.push(value.text),
            Some(value) if texts.contains(&value.text.as_str()) => {}
            Some(_) | None => list.narrow(&format!("the requests for {text} are checked too")),
        }
    }
    values
}

/// A Gateway compares hosts without their ports.
fn host(text: &str) -> Option<Translated> {
    let (name, port) = text.split_once(':').unwrap_or((text, ""));
    pattern(name, !port.is_empty() && port != "*")
}

fn path(text: &str) -> Option<Translated> {
    if !text.starts_with(['/', '*']) {
        return None;
    }
    match text.split_once("{*") {
        Some((start, rest)) => pattern(&format!("{start}*"), rest != "*}"),
        None => pattern(text, false),
    }
}

fn method(text: &str) -> Option<Translated> {
    let is_name = !text.is_empty() && text.bytes().all(|letter| letter.is_ascii_uppercase());
    is_name.then(|| Translated { text: text.to_owned(), is_wider: false })
}

fn pattern(text: &str, is_wider: bool) -> Option<Translated> {
    let rest = text.strip_prefix('*').or(text.strip_suffix('*')).unwrap_or(text);
    (!text.is_empty() && !rest.contains('*')).then(|| Translated { text: text.to_owned(), is_wider })
}

fn drop_condition(condition: &Field<'_>) {
    if condition.is_set() {
        condition.skip();
        condition.narrow("the requests that do not meet this condition are checked too");
    }
}
