//! The revisions whose work a planned change would undo.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use weft_state::State;
use weft_state::history::{Difference, Revision, Setting};

/// The number of revisions that a plan names for one object, and of the object's revisions that it searches for them.
const NAMED_MAX: usize = 10;
const SEARCHED_MAX: usize = 200;

/// The values of an object that have no parts, by their paths.
type Fields = BTreeMap<String, Value>;

/// The revisions that have last set or removed the fields that a difference changes, newest first.
pub(super) fn revisions<'a>(state: &'a State, difference: &Difference) -> Vec<&'a Revision> {
    let current = fields(difference.before.as_ref());
    let planned = fields(difference.after.as_ref());
    let mut unattributed: BTreeSet<_> =
        current.keys().chain(planned.keys()).filter(|path| current.get(*path) != planned.get(*path)).collect();

    let changes = state.revisions().filter_map(|revision| Some((revision, revision.before(&difference.subject)?)));
    let mut responsible = Vec::new();
    for (revision, former) in changes.take(SEARCHED_MAX) {
        let former = fields(former);
        let count = unattributed.len();
        unattributed.retain(|path| former.get(*path) == current.get(*path));
        if unattributed.len() < count {
            responsible.push(revision);
        }
        if unattributed.is_empty() || responsible.len() == NAMED_MAX {
            break;
        }
    }
    responsible
}

fn fields(setting: Option<&Setting>) -> Fields {
    let mut found = Fields::new();
    if let Some(Setting::Entry(entry)) = setting {
        collect(String::new(), entry.value.to_json(), &mut found);
    } else if let Some(Setting::DefaultPolicy(policy)) = setting {
        collect(String::new(), weft_codec::json::value(&*policy.value), &mut found);
    }
    found
}

fn collect(path: String, value: Value, found: &mut Fields) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            fields.into_iter().for_each(|(name, field)| collect(format!("{path}.{name}"), field, found));
        }
        Value::Array(items) => {
            for (at, item) in items.into_iter().enumerate() {
                // A new source of intentions moves the others, and does not change them.
                let key = if path == ".Sources" { format!("{}{}", item["Peer"], item["Name"]) } else { at.to_string() };
                collect(format!("{path}[{key}]"), item, found);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_) => {
            found.insert(path, value);
        }
    }
}
