//! Decides about one call as Istio does. It reads the policies' JSON, and shares no code with the converter.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::Value;
use weft_mesh::request::Request;

use crate::testing::{items, text};

#[derive(Clone, Copy, Debug)]
pub(super) struct Call<'a> {
    /// The namespace and the account; `None` in plaintext.
    pub(super) from: Option<(&'a str, &'a str)>,
    pub(super) address: IpAddr,
    pub(super) namespace: &'a str,
    pub(super) labels: &'a Value,
    pub(super) port: u16,
    /// `None` on a TCP port.
    pub(super) request: Option<&'a Request>,
    /// The claims of a correctly signed token, or null.
    pub(super) token: &'a Value,
    /// What the authorization service answers if it is asked.
    pub(super) is_approved: bool,
}

pub(super) fn allows(objects: &[Value], mut call: Call<'_>) -> bool {
    match mode(objects, call) {
        "STRICT" if call.from.is_none() => return false,
        "DISABLE" => call.from = None,
        _ => {}
    }

    let verifying = applying(objects, "RequestAuthentication", call);
    let mut rules = verifying.iter().flat_map(|object| items(&object["spec"]["jwtRules"]));
    if verifying.is_empty() || call.request.is_none() {
        call.token = &Value::Null;
    } else if !call.token.is_null() && !rules.any(|rule| rule["issuer"] == call.token["iss"]) {
        return false;
    }

    let (checking, policies): (Vec<_>, Vec<_>) = applying(objects, "AuthorizationPolicy", call)
        .into_iter()
        .partition(|policy| policy["spec"]["action"] == "CUSTOM");
    let (denying, allowing): (Vec<_>, Vec<_>) =
        policies.into_iter().partition(|policy| policy["spec"]["action"] == "DENY");
    let any = |policies: &[&Value], denies| {
        policies.iter().flat_map(|policy| items(&policy["spec"]["rules"])).any(|rule| matches(rule, call, denies))
    };
    let is_checked = call.request.is_some() && any(&checking, true);
    (call.is_approved || !is_checked) && !any(&denying, true) && (allowing.is_empty() || any(&allowing, false))
}

fn applying<'a>(objects: &'a [Value], kind: &str, call: Call<'_>) -> Vec<&'a Value> {
    let applies = |object: &&Value| {
        let mut labels = object["spec"]["selector"]["matchLabels"].as_object().into_iter().flatten();
        object["kind"] == kind
            && [call.namespace, "istio-system"].contains(&text(&object["metadata"]["namespace"]))
            && labels.all(|(key, value)| call.labels[key] == *value)
    };
    objects.iter().filter(applies).collect()
}

fn mode<'a>(objects: &'a [Value], call: Call<'_>) -> &'a str {
    let policies = applying(objects, "PeerAuthentication", call);
    let find = |namespace: &str, has_selector: bool| -> &'a Value {
        let found = policies.iter().copied().find(|policy| {
            policy["metadata"]["namespace"] == namespace && policy["spec"]["selector"].is_object() == has_selector
        });
        found.map_or(&Value::Null, |policy| &policy["spec"])
    };

    let own = find(call.namespace, true);
    let levels = [
        &own["portLevelMtls"][call.port.to_string()],
        &own["mtls"],
        &find(call.namespace, false)["mtls"],
        &find("istio-system", false)["mtls"],
    ];
    levels.into_iter().filter_map(|level| level["mode"].as_str()).find(|mode| *mode != "UNSET").unwrap_or("PERMISSIVE")
}

/// On a TCP port, a rule that denies ignores its HTTP fields, and a rule that allows is ignored if it has any.
fn matches(rule: &Value, call: Call<'_>, denies: bool) -> bool {
    let mut needs_http = false;
    let mut holds = |key: &str, values: &Value, is_negated: bool| {
        let results: Option<Vec<_>> = items(values).iter().map(|value| test(key, text(value), call)).collect();
        needs_http |= results.is_none();
        results.is_none_or(|results| results.is_empty() || results.contains(&true) != is_negated)
    };

    let mut all = true;
    for (list, name) in [("from", "source"), ("to", "operation")] {
        let mut any = items(&rule[list]).is_empty();
        for item in items(&rule[list]) {
            let mut each = true;
            for (field, values) in item[name].as_object().unwrap() {
                each &= holds(&field.trim_start_matches("not").to_lowercase(), values, field.starts_with("not"));
            }
            any |= each;
        }
        all &= any;
    }
    for when in items(&rule["when"]) {
        all &= holds(text(&when["key"]), &when["values"], false);
        all &= holds(text(&when["key"]), &when["notValues"], true);
    }
    all && (denies || !needs_http)
}

/// `None` if the key needs HTTP, and the call has none.
fn test(key: &str, wanted: &str, call: Call<'_>) -> Option<bool> {
    let fits = |found: &str| fits(wanted, found);
    let token = call.request.map(|_| call.token);
    Some(match key {
        "principals" => {
            call.from.is_some_and(|(namespace, name)| fits(&format!("cluster.local/ns/{namespace}/sa/{name}")))
        }
        "namespaces" => call.from.is_some_and(|(namespace, _)| fits(namespace)),
        "serviceaccounts" => call.from.is_some_and(|(namespace, name)| wanted == format!("{namespace}/{name}")),
        "ipblocks" | "remoteipblocks" => wanted.parse::<IpNet>().unwrap().contains(&call.address),
        "ports" => wanted == call.port.to_string(),
        "connection.sni" => fits("api.test"),
        "methods" => fits(&call.request?.method),
        "hosts" => fits(&call.request?.authority.to_lowercase()),
        "paths" => match wanted.strip_suffix("{*}") {
            Some(start) => {
                call.request?.path.strip_prefix(start).is_some_and(|rest| !rest.is_empty() && !rest.contains('/'))
            }
            None => fits(&call.request?.path),
        },
        "request.headers[x-team]" => {
            call.request?.headers.iter().any(|(_, value)| fits(&String::from_utf8_lossy(value)))
        }
        "requestprincipals" => {
            token?["sub"].as_str().is_some_and(|sub| fits(&format!("{}/{sub}", text(&call.token["iss"]))))
        }
        "request.auth.claims[groups]" => items(&token?["groups"]).iter().map(text).any(fits),
        "request.auth.claims[scope]" => text(&token?["scope"]).split_whitespace().any(fits),
        _ => panic!("the reference does not know {key}"),
    })
}

pub(super) fn fits(wanted: &str, found: &str) -> bool {
    match (wanted.strip_prefix('*'), wanted.strip_suffix('*')) {
        (Some(end), _) => found.ends_with(end),
        (_, Some(start)) => found.starts_with(start),
        _ => found == wanted,
    }
}
