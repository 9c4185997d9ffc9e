//! The paths of values in a document.

use std::cell::RefCell;
use std::fmt;

use serde_json::Value;

use super::mismatch::{Mismatch, What};
use super::{DecodeError, Flavor, fold};
use crate::faults::DISPLAYED_MAX;

/// The path of a value during decoding: a linked list on the stack, which needs no allocation.
#[derive(Clone, Copy)]
pub(super) enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

/// One step of the path to a value: a field name or a position in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Field(String),
    Item(usize),
}

/// Findings during the decoding of a document that do not stop it.
#[derive(Default)]
pub(super) struct Notes {
    /// Unknown keys in the document, and keys that occur in two spellings.
    pub(super) keys: Vec<Mismatch>,
    /// Values that were converted to the expected type, with their paths.
    pub(super) meant: Vec<(Vec<Step>, Value)>,
}

impl Notes {
    pub(super) fn into_error(self, flavor: Flavor) -> DecodeError {
        DecodeError { misfits: self.keys, placed: true, flavor }
    }
}

/// The path of a value in a document, with the findings so far and the kind of the document.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub(super) path: Path<'a>,
    pub(super) notes: &'a RefCell<Notes>,
    pub(super) flavor: Flavor,
}

impl Place<'_> {
    pub(super) fn field<'b>(&'b self, name: &'b str) -> Place<'b> {
        Place { path: Path::Field(&self.path, name), notes: self.notes, flavor: self.flavor }
    }

    pub(super) fn item(&self, position: usize) -> Place<'_> {
        Place { path: Path::Item(&self.path, position), notes: self.notes, flavor: self.flavor }
    }

    /// The path of the value as a list of steps.
    pub(super) fn steps(&self) -> Vec<Step> {
        let (mut steps, mut path) = (Vec::new(), &self.path);
        loop {
            let (parent, step) = match path {
                Path::Root => break,
                Path::Field(parent, name) => (parent, Step::Field((*name).to_owned())),
                Path::Item(parent, position) => (parent, Step::Item(*position)),
            };
            steps.push(step);
            path = parent;
        }
        steps.reverse();
        steps
    }

    /// A decoding error of the value at this path.
    pub(super) fn misfit(&self, what: What) -> Mismatch {
        Mismatch { steps: self.steps(), path: self.to_string(), what }
    }

    /// Whether the document has so many faulty keys that an error would list no further one.
    pub(super) fn has_most_faults(&self) -> bool {
        self.notes.borrow().keys.len() >= DISPLAYED_MAX
    }

    /// Notes an unknown key in the document.
    pub(super) fn note_unknown(&self, key: &str, spelling_hint: Option<&'static str>) {
        let misfit = self.field(key).misfit(What::Unknown { spelling_hint });
        self.notes.borrow_mut().keys.push(misfit);
    }

    /// Notes a key that was set before in another spelling. The last one wins, as in Go. In a config entry it is
    /// an error: whoever reviews the entry could read `deny` where `allow` applies.
    pub(super) fn note_twice(&self, key: &str) {
        if self.flavor == Flavor::ConfigEntry && !self.has_most_faults() {
            let misfit = self.field(key).misfit(What::Refused("is set twice".to_owned()));
            self.notes.borrow_mut().keys.push(misfit);
        }
    }

    /// Whether the field at this path contains a name or id, whose surrounding white space is removed.
    pub(super) fn is_name(&self) -> bool {
        let Path::Field(_, written) = self.path else { return false };
        let field = fold(written);
        field.ends_with("name") || field.ends_with("serviceid") || field == "id"
    }

    /// Notes that the value at this path was converted to `value`.
    pub(super) fn note_meant(&self, value: &Value) {
        self.notes.borrow_mut().meant.push((self.steps(), value.clone()));
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Field(Path::Root, name) => f.write_str(name),
            Self::Field(parent, name) => write!(f, "{parent}.{name}"),
            Self::Item(parent, position) => write!(f, "{parent}[{position}]"),
        }
    }
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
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
