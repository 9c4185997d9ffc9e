//! The JSON of revisions, of differences between two states, and of plans.

use serde::Serialize;
use serde_json::{Value, json};
use weft_state::history::{Cause, Difference, Revision, Setting, Subject};

use super::config_entry::entry_value;
use super::rfc3339;

/// When, by whom and why a revision was made.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RevisionRow {
    index: u64,
    time: String,
    /// The description of the token, the address of the client, or the task of the leader; empty if unknown.
    author: String,
    #[serde(rename = "AccessorID", skip_serializing_if = "String::is_empty")]
    accessor: String,
    note: String,
    cause: Cause,
}

impl RevisionRow {
    pub(crate) fn new(revision: &Revision, shows_accessor: bool) -> Self {
        let author = revision.author.clone().unwrap_or_default();
        Self {
            index: revision.index,
            time: rfc3339(revision.at),
            author: author.name,
            accessor: if shows_accessor { author.accessor } else { String::new() },
            note: revision.note.clone(),
            cause: revision.cause,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct SubjectRow {
    kind: &'static str,
    name: String,
}

impl From<&Subject> for SubjectRow {
    fn from(subject: &Subject) -> Self {
        let (kind, name) = subject.kind_and_name();
        Self { kind, name: name.to_owned() }
    }
}

/// An object before and after a change; `None` if it does not exist.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ChangeRow {
    #[serde(flatten)]
    subject: SubjectRow,
    before: Option<Value>,
    after: Option<Value>,
}

impl From<&Difference> for ChangeRow {
    fn from(Difference { subject, before, after }: &Difference) -> Self {
        Self { subject: subject.into(), before: before.as_ref().map(document), after: after.as_ref().map(document) }
    }
}

fn document(setting: &Setting) -> Value {
    match setting {
        Setting::Entry(entry) => entry_value(entry).unwrap_or_default(),
        Setting::DefaultPolicy(policy) => json!({ "DefaultPolicy": *policy.value }),
        Setting::CaConfig(config) => json!(config),
    }
}
