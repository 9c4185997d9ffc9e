//! Whether the calls between two services need a new intention to go on under the default policy `deny`.

use std::collections::BTreeMap;

use weft_model::ServiceName;
use weft_model::config_entry::{Grant, ServiceIntentions};
use weft_model::intention::{Action, Intention, Rule, precedence};

/// The stored rules.
pub(super) struct Rules {
    pub(super) entries: BTreeMap<ServiceName, ServiceIntentions>,
    pub(super) grants: Vec<Grant>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Need {
    /// An intention for one of the two services allows the calls.
    Nothing,
    Intention,
    /// A new intention would overrule a decision of a person, for this reason.
    Review(String),
}

impl Rules {
    pub(super) fn need(&self, from: &ServiceName, to: &ServiceName) -> Need {
        // The names come from the reports of proxies.
        if from.as_str().contains('*') || to.as_str().contains('*') {
            return Need::Review("a wildcard would allow more than the observed calls".to_owned());
        }
        if let Some(Intention { source, destination, rule, jwt, .. }) = self.deciding(from, to) {
            let review = |what| Need::Review(format!("the intention {source} => {destination} {what}"));
            match rule {
                Rule::Action(Action::Deny) => return review("denies the calls"),
                Rule::Permissions(_) => return review("has permissions; the default policy decides if none matches"),
                // An intention between two wildcards is a default policy in another form.
                Rule::Action(Action::Allow) if source.is_wildcard() && destination.is_wildcard() && jwt.is_none() => {}
                Rule::Action(Action::Allow) => return Need::Nothing,
            }
        }
        if let Some(grant) = self.grants.iter().find(|grant| grant.to == *to && grant.from.covers(from)) {
            return Need::Review(format!("has the grant {}, until {}", grant.name, grant.until));
        }
        match self.entries.get(to) {
            Some(entry) if entry.sources.iter().any(|source| source.name == *from && source.peer.is_empty()) => {
                Need::Review("its intention is in audit mode".to_owned())
            }
            Some(entry) if entry.jwt.is_some() => {
                Need::Review("with an intention, its requests would need a JWT".to_owned())
            }
            _ => Need::Intention,
        }
    }

    fn deciding(&self, from: &ServiceName, to: &ServiceName) -> Option<Intention> {
        let stored =
            to.with_wildcards().filter_map(|name| self.entries.get(&name)).flat_map(|entry| entry.intentions(0, 0));
        let all = stored.flat_map(|one| one.implied().into_iter().chain([one]));
        all.filter(|one| {
            one.is_enforced() && one.source_peer.is_empty() && one.source.covers(from) && one.destination.covers(to)
        })
        .max_by_key(|one| (precedence(&one.source, &one.destination), !one.is_implied()))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_suggestion_overrules_a_stored_rule() {
        let entries: Vec<ServiceIntentions> = serde_json::from_value(json!([
            {"Name": "api", "Sources": [
                {"Name": "cart", "Action": "allow"},
                {"Name": "cron", "Permissions": [{"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}]},
                {"Name": "old", "Action": "deny", "Audit": true},
                {"Name": "web", "Peer": "east", "Action": "allow"},
            ]},
            {"Name": "db", "Sources": [{"Name": "*", "Action": "deny"}]},
            {"Name": "pay", "JWT": {}, "Sources": [{"Name": "cart", "Action": "allow"}]},
            {"Name": "*", "Sources": [{"Name": "guest", "Action": "deny"}]},
        ]))
        .unwrap();
        let grants = vec![Grant { from: "debug".into(), to: "api".into(), ..Grant::default() }];
        let rules = Rules { entries: entries.into_iter().map(|entry| (entry.name.clone(), entry)).collect(), grants };
        for (from, to, expected) in [
            ("web", "api", "Intention"),
            ("web", "new", "Intention"),
            ("web", "*", "wildcard"),
            ("cart", "api", "Nothing"),
            ("cron", "api", "permissions"),
            ("old", "api", "audit"),
            ("debug", "api", "grant"),
            ("guest", "api", "denies"),
            ("shop/web", "db", "denies"),
            ("web", "pay", "JWT"),
        ] {
            let need = rules.need(&from.into(), &to.into());
            assert!(format!("{need:?}").contains(expected), "{from} {to}: {need:?}");
        }
    }
}
