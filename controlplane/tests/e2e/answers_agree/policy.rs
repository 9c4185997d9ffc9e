//! Draws the config entries of a small mesh, and changes of them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};

use super::world::Probe;

/// The services with the protocol `http`, whose port `side` uses TCP. Each may route calls to the later ones.
pub(super) const HTTP: [&str; 3] = ["a", "b", "team/c"];
/// The services with the protocol `tcp`, whose port `side` uses HTTP.
pub(super) const TCP: [&str; 2] = ["t", "u"];
/// A name like those in [`HTTP`] that has no instance, so that all its calls are redirected or fail over.
pub(super) const VIRTUAL: &str = "v";
pub(super) const CALLERS: [&str; 2] = ["web", "shop/cron"];
pub(super) const GATEWAY: &str = "edge";

/// The entries that a change can write or delete. `Sources` and `Rules` are never empty.
const SLOTS: [(&str, &str); 17] = [
    ("service-intentions", "a"),
    ("service-intentions", "b"),
    ("service-intentions", "team/c"),
    ("service-intentions", "t"),
    ("service-intentions", "u"),
    ("service-intentions", "*"),
    ("service-intentions", "*/*"),
    ("grant", "b.one"),
    ("grant", "t.one"),
    ("service-router", "a"),
    ("service-router", VIRTUAL),
    ("service-splitter", "a"),
    ("service-resolver", "a"),
    ("service-resolver", "b"),
    ("service-resolver", "t"),
    ("service-resolver", VIRTUAL),
    ("http-route", "site"),
];

/// Config entries by kind and name, without these two fields.
#[derive(Clone, Debug, Default)]
pub(super) struct Policy(BTreeMap<(&'static str, &'static str), Value>);

impl Policy {
    pub(super) fn draw(draw: &mut StdRng) -> Self {
        Self(SLOTS.into_iter().filter_map(|slot| Some((slot, entry(draw, slot)?))).collect())
    }

    /// The policy with one or two entries drawn again.
    pub(super) fn changed(&self, draw: &mut StdRng) -> Self {
        let mut changed = self.clone();
        while changed.0 == self.0 {
            for _ in 0..draw.random_range(1..=2) {
                let slot = *SLOTS.choose(draw).unwrap();
                changed.0.remove(&slot);
                changed.0.extend(entry(draw, slot).map(|entry| (slot, entry)));
            }
        }
        changed
    }

    /// The transaction that leads from any policy to this one.
    pub(super) fn transaction(&self) -> String {
        let operation = |slot @ (kind, name): (&'static str, &'static str)| {
            let mut entry = self.0.get(&slot).cloned().unwrap_or_else(|| json!({}));
            (entry["Kind"], entry["Name"]) = (kind.into(), name.into());
            json!({"Config": {"Verb": if self.0.contains_key(&slot) { "set" } else { "delete" }, "Entry": entry}})
        };
        json!(SLOTS.map(operation)).to_string()
    }

    /// Whether a router, a splitter or a redirect takes calls for a name elsewhere.
    pub(super) fn reroutes(&self, name: &'static str) -> bool {
        ["service-router", "service-splitter"].iter().any(|kind| self.0.contains_key(&(*kind, name)))
            || self.0.get(&("service-resolver", name)).is_some_and(|resolver| resolver["Redirect"].is_object())
    }

    /// Whether both policies have the same grant for a caller, to a service that its call can reach.
    pub(super) fn shares_grant(&self, other: &Self, Probe { from, to, .. }: &Probe) -> bool {
        let leads_on = |policy: &Self| policy.reroutes(to) || policy.0.contains_key(&("service-resolver", *to));
        let applies =
            |grant: &Value| grant["From"] == *from && (grant["To"] == *to || leads_on(self) || leads_on(other));
        self.0.iter().any(|(slot, entry)| applies(entry) && other.0.get(slot) == Some(entry))
    }

    /// The services of the gateway's rule that takes a request, else those of its rule for `/`.
    pub(super) fn behind_gateway(&self, (method, path): (&str, &str)) -> Vec<String> {
        let route = &self.0[&("http-route", "site")];
        let services = |rule: &Value| -> Vec<String> {
            rule["Services"].as_array().unwrap().iter().map(|one| one["Name"].as_str().unwrap().to_owned()).collect()
        };
        let takes = |rule: &&Value| {
            let is_of_rule = |slot: &(&str, &str)| slot.0 == "service-router" && services(rule) == [slot.1];
            match self.0.iter().find(|(slot, _)| route["Meta"] != json!({}) && is_of_rule(slot)) {
                // The conditions of the router replace those of the rule.
                Some((_, router)) => {
                    let http = &router["Routes"][0]["Match"]["HTTP"];
                    let has_prefix = http["PathPrefix"].as_str().is_some_and(|prefix| path.starts_with(prefix));
                    (has_prefix || http["PathExact"] == path || http["Methods"][0] == method)
                        && http["Callers"].is_null()
                }
                None => path.starts_with(rule["Matches"][0]["Path"]["Value"].as_str().unwrap()),
            }
        };
        services(route["Rules"].as_array().unwrap().iter().rev().find(takes).unwrap_or(&route["Rules"][0]))
    }
}

fn entry(draw: &mut StdRng, (kind, name): (&str, &str)) -> Option<Value> {
    let targets: &[&str] = match name {
        "t" => &TCP[1..],
        "b" => &HTTP[2..],
        "a" => &HTTP[1..],
        _ => &HTTP,
    };
    let target = *targets.choose(draw).unwrap();
    match kind {
        "service-intentions" => {
            draw.random_bool(if name.ends_with('*') { 0.3 } else { 0.9 }).then(|| intentions(draw, name))
        }
        "grant" => draw.random_bool(0.3).then(|| grant(draw, name)),
        "service-router" => draw.random_bool(0.5).then(|| json!({"Routes": [route(draw, name, target)]})),
        "service-splitter" => {
            draw.random_bool(0.3).then(|| json!({"Splits": [{"Weight": 50}, {"Weight": 50, "Service": target}]}))
        }
        "service-resolver" => (name == VIRTUAL || draw.random_bool(0.4)).then(|| {
            if draw.random() {
                json!({"Redirect": {"Service": target}})
            } else {
                json!({"Failover": {"*": {"Service": target}}})
            }
        }),
        _ => {
            let rules = ["/", "/x"].map(|path| rule(draw, path));
            let meta = if draw.random_bool(0.3) { json!({"weft-service-routers": "true"}) } else { json!({}) };
            Some(json!({"Parents": [{"Name": GATEWAY}], "Rules": rules[..draw.random_range(1..=2)], "Meta": meta}))
        }
    }
}

fn intentions(draw: &mut StdRng, destination: &str) -> Value {
    let mut sources = Vec::new();
    for name in CALLERS.into_iter().chain([GATEWAY, "*", "shop/*"]) {
        if name == CALLERS[0] || draw.random_bool(if name.ends_with('*') { 0.3 } else { 0.8 }) {
            let name = if name.contains('/') { name.to_owned() } else { format!("default/{name}") };
            sources.push(match draw.random_range(0..10) {
                0..3 if !destination.ends_with('*') => json!({"Name": name, "Permissions": permissions(draw)}),
                0..8 => json!({"Name": name, "Action": "allow"}),
                _ => json!({"Name": name, "Action": "deny"}),
            });
        }
    }
    json!({"Sources": sources})
}

fn grant(draw: &mut StdRng, name: &str) -> Value {
    static UNTIL: LazyLock<String> = LazyLock::new(|| {
        let end = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(2);
        end.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
    });
    let permissions = draw.random_bool(0.5).then(|| json!({"Action": "allow", "HTTP": conditions(draw)}));
    let from = CALLERS.choose(draw);
    let to = name.split('.').next();
    json!({"From": from, "To": to, "Until": *UNTIL, "Permissions": Vec::from_iter(permissions)})
}

fn permissions(draw: &mut StdRng) -> Value {
    let http = conditions(draw);
    match draw.random_range(0..3) {
        0 => json!([{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]),
        1 => json!([{"Action": "allow", "HTTP": http}]),
        _ => json!([{"Action": "deny", "HTTP": http}, {"Action": "allow", "HTTP": {"PathPrefix": "/"}}]),
    }
}

fn conditions(draw: &mut StdRng) -> Value {
    let all = [json!({"PathPrefix": "/x"}), json!({"PathExact": "/y"}), json!({"Methods": ["POST"]})];
    all.choose(draw).unwrap().clone()
}

fn route(draw: &mut StdRng, name: &str, target: &str) -> Value {
    let mut http = conditions(draw);
    let destination = match draw.random_range(0..6) {
        0 => json!({"Fault": {"Abort": {"Status": 418}}}),
        1 | 2 => {
            http = json!({"PathPrefix": "/x"});
            json!({"Service": if draw.random() { name } else { target }, "PrefixRewrite": "/y"})
        }
        _ => json!({"Service": target}),
    };
    if draw.random_bool(0.2) {
        http["Callers"] = json!([CALLERS.choose(draw)]);
    }
    json!({"Match": {"HTTP": http}, "Destination": destination})
}

fn rule(draw: &mut StdRng, path: &str) -> Value {
    let count = if draw.random_bool(0.3) { 2 } else { 1 };
    let services: Vec<_> =
        [VIRTUAL, "a", "b", "team/c"].sample(draw, count).map(|name| json!({"Name": name})).collect();
    let filters = if path == "/x" && draw.random_bool(0.3) { json!({"URLRewrite": {"Path": "/y"}}) } else { json!({}) };
    json!({"Matches": [{"Path": {"Match": "prefix", "Value": path}}], "Services": services, "Filters": filters})
}
