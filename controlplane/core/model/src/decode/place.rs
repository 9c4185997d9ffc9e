//! The paths of values in a document.

use serde_json::Value;

use super::mismatch::{Cause, Mismatch};
use super::{Flavor, fold};
use crate::faults::DISPLAYED_MAX;

/// One step of the path to a value: a field name or a position in a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step<Name = String> {
    Field(Name),
    Item(usize),
}

/// Findings during the decoding of a document that do not stop it.
#[derive(Default)]
pub(super) struct Notes {
    /// Unknown keys in the document, and keys that occur in two spellings.
    pub(super) keys: Vec<Mismatch>,
    /// Values that were converted to the expected type, with their paths.
    pub(super) converted: Vec<(Vec<Step>, Value)>,
}

/// The path of a value in a document, with the findings so far and the kind of the document.
pub(super) struct Place<'a> {
    path: Vec<Step<&'a str>>,
    pub(super) notes: Notes,
    pub(super) flavor: Flavor,
}

impl<'a> Place<'a> {
    pub(super) fn new(flavor: Flavor) -> Self {
        Self { path: Vec::new(), notes: Notes::default(), flavor }
    }

    pub(super) fn push(&mut self, step: Step<&'a str>) {
        self.path.push(step);
    }

    /// Goes back to the value whose path has this many steps.
    pub(super) fn truncate(&mut self, steps: usize) {
        self.path.truncate(steps);
    }

    fn steps(&self) -> Vec<Step> {
        let owned = |step: &Step<&str>| match *step {
            Step::Field(name) => Step::Field(name.to_owned()),
            Step::Item(position) => Step::Item(position),
        };
        self.path.iter().map(owned).collect()
    }

    /// A decoding error of the value at this path.
    pub(super) fn mismatch(&self, cause: Cause) -> Mismatch {
        let written = |(depth, step): (usize, &Step<&str>)| match *step {
            Step::Field(name) if depth == 0 => name.to_owned(),
            Step::Field(name) => format!(".{name}"),
            Step::Item(position) => format!("[{position}]"),
        };
        Mismatch { steps: self.steps(), path: self.path.iter().enumerate().map(written).collect(), cause }
    }

    /// Whether the document has so many faulty keys that an error would list no further one.
    pub(super) fn has_most_faults(&self) -> bool {
        self.notes.keys.len() >= DISPLAYED_MAX
    }

    fn note_key(&mut self, key: &'a str, cause: Cause) {
        self.path.push(Step::Field(key));
        self.notes.keys.push(self.mismatch(cause));
        self.path.pop();
    }

    /// Notes an unknown key in the document.
    pub(super) fn note_unknown(&mut self, key: &'a str, spelling_hint: Option<&'static str>) {
        self.note_key(key, Cause::Unknown { spelling_hint });
    }

    /// Notes a key that is refused for a reason other than its spelling.
    pub(super) fn note_refused(&mut self, key: &'a str, reason: String) {
        self.note_key(key, Cause::Refused(reason));
    }

    /// Notes a key that was set before in another spelling. The last one wins, as in Go. In a config entry it is
    /// an error: whoever reviews the entry could read `deny` where `allow` applies.
    pub(super) fn note_twice(&mut self, key: &'a str) {
        if self.flavor == Flavor::ConfigEntry && !self.has_most_faults() {
            self.note_key(key, Cause::Refused("is set twice".to_owned()));
        }
    }

    /// Whether the field at this path contains a name or id, whose surrounding white space is removed.
    pub(super) fn is_name(&self) -> bool {
        let Some(Step::Field(written)) = self.path.last() else { return false };
        let field = fold(written);
        field.ends_with("name") || field.ends_with("serviceid") || field == "id"
    }

    /// Notes that the value at this path was converted to `value`.
    pub(super) fn note_converted(&mut self, value: &Value) {
        self.notes.converted.push((self.steps(), value.clone()));
    }
}

/// The value at a path in the document.
pub(super) fn value_at<'a>(document: &'a mut Value, steps: &[Step]) -> Option<&'a mut Value> {
    steps.iter().try_fold(document, |value, step| match (value, step) {
        (Value::Object(fields), Step::Field(name)) => fields.get_mut(name),
        (Value::Array(items), Step::Item(position)) => items.get_mut(*position),
        // In HCL, a block and a list with one block are equivalent.
        (block @ Value::Object(_), Step::Item(0)) => Some(block),
        (Value::Array(items), Step::Field(name)) => items.first_mut()?.as_object_mut()?.get_mut(name),
        (Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_), _) => None,
    })
}

/// Removes a field from the document. Returns whether it existed.
pub(super) fn clear(document: &mut Value, steps: &[Step]) -> bool {
    let Some((Step::Field(name), parent)) = steps.split_last() else { return false };
    let fields = match value_at(document, parent) {
        Some(Value::Array(items)) => items.first_mut().and_then(Value::as_object_mut),
        Some(other) => other.as_object_mut(),
        None => None,
    };
    fields.is_some_and(|fields| fields.shift_remove(name).is_some())
}
