//! Intentions: the records of Consul 1.8, their IDs, and the default policy, which no snapshot of Consul contains.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weft_model::Command;
use weft_model::config_entry::{ConfigEntry, Kind, ServiceIntentions, Source};
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::names::{ALL, WILDCARD, namespace};
use weft_state::StateView;

use super::document::{self, Document};
use super::packed::Packed;
use super::{Import, records};
use crate::consul::report::Treatment::{Changed, LeftOut, Lost, Taken};

const INTENTION: &str = "intention";
const DEFAULT_POLICY: &str = "default intention policy";

/// The fields of an intention of Consul 1.8 that have other names in a source of `service-intentions`.
const RENAMED: [(&str, &str); 5] = [
    ("SourceType", "Type"),
    ("ID", "LegacyID"),
    ("Meta", "LegacyMeta"),
    ("CreatedAt", "LegacyCreateTime"),
    ("UpdatedAt", "LegacyUpdateTime"),
];
/// Consul stores `DefaultAddr` and `DefaultPort`, and never uses them.
const NOT_OF_SOURCE: [&str; 6] =
    ["SourceName", "SourceNS", "DestinationNS", "DestinationName", "DefaultAddr", "DefaultPort"];

impl Import<'_> {
    /// The intentions of Consul 1.8 as `service-intentions`, by destination.
    pub(super) fn legacy_intentions(&mut self) -> Vec<(String, Result<Document, String>)> {
        let mut records: Vec<_> = self.records.take(records::INTENTION).collect();
        records.sort_by_key(|record| Reverse(record.number("Precedence")));

        let is_plain = |name: &str| namespace::is_default(name) || name == WILDCARD;
        let namespaces = |record: &Packed| [record.text("SourceNS"), record.text("DestinationNS")];
        self.has_namespaces |= records.iter().flat_map(namespaces).any(|name| !is_plain(&name));

        let mut sources = BTreeMap::<String, Vec<_>>::new();
        let mut seen = BTreeSet::new();
        for record in records {
            let from = record.text("SourceName");
            let to = record.text("DestinationName");
            let mut namespace_pair = namespaces(&record);
            let name = format!("{}/{from} => {}/{to}", namespace_pair[0], namespace_pair[1]);

            // Consul's free edition accepts the wildcard too. The cluster shall not begin to use namespaces because of it.
            let is_narrowed = !self.has_namespaces && namespace_pair.iter().any(|name| name == WILDCARD);
            if is_narrowed {
                namespace_pair = Default::default();
            }

            let from = namespace::join(&namespace_pair[0], &from);
            let to = namespace::join(&namespace_pair[1], &to);
            if let Some(why) =
                namespace_pair.iter().filter(|name| !is_plain(name)).find_map(|name| namespace::check(name).err())
            {
                self.note(Lost, INTENTION, &name, &format!("namespace: {why}"));
            } else if seen.insert((from.clone(), to.clone())) {
                if is_narrowed {
                    self.note(Changed, INTENTION, &name, "the namespace * becomes default, with a higher precedence");
                }
                sources.entry(to).or_default().push(source(&record, from));
            } else {
                self.note(LeftOut, INTENTION, &name, "an intention for the same services has a higher precedence");
            }
        }

        let entry = |name: String, sources: Vec<Result<Value, String>>| {
            let sources = sources.into_iter().collect::<Result<Value, _>>()?;
            Ok(Document::from_iter([("Name".to_owned(), name.into()), ("Sources".to_owned(), sources)]))
        };
        sources.into_iter().map(|(name, sources)| (name.clone(), entry(name, sources))).collect()
    }

    /// Replaces lost intentions, so that no wildcard and no default admits a caller whom they have denied.
    pub(super) fn deny_all_callers(&mut self, destination: &str) -> Result<(), String> {
        let description = "Replaces intentions that could not be taken from Consul".to_owned();
        let name = if self.has_namespaces { ALL } else { WILDCARD }.into();
        let all = Source { name, action: Some(Action::Deny), description, ..Source::default() };
        let mut entry = ServiceIntentions { name: destination.into(), sources: vec![all], ..Default::default() };
        entry.normalize();
        let reason = "one intention that denies all callers replaces the lost ones";
        self.note(Changed, Kind::ServiceIntentions.as_str(), destination, reason);
        self.apply(Command::ConfigUpsert { entry: Box::new(entry.into()), cas: None }).map(drop)
    }

    /// Reports the intentions of `default` whose wildcard restricts other namespaces too.
    pub(super) fn note_wider_denials(&mut self, entry: &ConfigEntry) {
        if !self.has_namespaces {
            return;
        }

        let Some(intentions) = entry.document::<ServiceIntentions>() else { return };
        let is_wider = |source: &Source| {
            (source.name == WILDCARD || intentions.name == WILDCARD)
                && (source.action != Some(Action::Allow) || intentions.jwt.is_some())
        };
        if intentions.sources.iter().any(is_wider) {
            let reason =
                "a restriction with the wildcard of default also denies in the namespaces without one of their own";
            self.note(Changed, Kind::ServiceIntentions.as_str(), entry.name(), reason);
        }
    }

    pub(super) fn default_policy(&mut self) -> Result<(), String> {
        if let Some(policy) = self.target.stated_policy {
            self.note(Taken, DEFAULT_POLICY, policy.as_str(), "");
            return self.apply(Command::DefaultPolicySet { policy, cas: None }).map(drop);
        }
        let policy = self.target.default_policy;
        let (treatment, effect) = if policy == Some(DefaultPolicy::Allow) && self.intentions_need_default() {
            (Lost, "this cluster would allow all calls without an intention: name it with default-intention-policy")
        } else {
            (LeftOut, "the cluster keeps its own")
        };
        let reason = format!("Consul's policy is in its configuration files, and {effect}");
        self.note(treatment, DEFAULT_POLICY, policy.map_or("", DefaultPolicy::as_str), &reason);
        Ok(())
    }

    /// Whether intentions leave some calls to the default policy. Without intentions and ACLs, that is almost always `allow`.
    fn intentions_need_default(&self) -> bool {
        let entries = StateView::new(&self.state).config_entries(Kind::ServiceIntentions);
        let mut covers_all = false;
        let mut has_permissions = false;
        let all = if self.has_namespaces { ALL } else { WILDCARD };
        for entry in entries.iter().filter_map(|entry| entry.value.document::<ServiceIntentions>()) {
            for source in &entry.sources {
                covers_all |= entry.name == all && source.name == all && source.peer.is_empty();
                // A request that matches no permission gets the default policy, not the next intention.
                has_permissions |= !source.permissions.is_empty();
            }
        }
        let has_acls = !StateView::new(&self.state).tokens().is_empty();
        (has_acls || !entries.is_empty()) && (has_permissions || !covers_all)
    }
}

fn source(record: &Packed, name: String) -> Result<Value, String> {
    let fields = document::of(record)?.into_iter().filter(|(field, _)| !NOT_OF_SOURCE.contains(&field.as_str()));
    let renamed = |field: String| RENAMED.iter().find(|(old, _)| *old == field).map_or(field, |(_, new)| (*new).into());
    Ok(fields.map(|(field, value)| (renamed(field), value)).chain([("Name".to_owned(), name.into())]).collect())
}

/// Gives the ID, `Meta` and times of each intention their stored form. The decoder drops them from writes of clients.
pub(super) fn keep_legacy_fields(entry: &mut Document) {
    let sources = entry.get_mut("Sources").and_then(Value::as_array_mut).into_iter().flatten();
    for source in sources.filter_map(Value::as_object_mut) {
        let Some(id) = source.remove("LegacyID") else { continue };
        let legacy = json!({
            "id": id,
            "meta": source.remove("LegacyMeta").unwrap_or_else(|| json!({})),
            "created_at": document::take_time(source, "LegacyCreateTime").unwrap_or_default(),
            "updated_at": document::take_time(source, "LegacyUpdateTime").unwrap_or_default(),
        });
        source.insert("Legacy".to_owned(), legacy);
    }
}
