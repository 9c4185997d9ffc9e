//! Changes single fields of a JSON document, for `weft config patch` and `weft services patch`. Fields are named by JSON
//! pointers (RFC 6901), such as `/Sources/0/Action`.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The limits of a patch: its edits, and the levels of a pointer.
const EDITS_MAX: usize = 100;
const LEVELS_MAX: usize = 16;

/// The edits of one document, in the order of these fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Patch {
    /// The digest that the document must have.
    pub if_match: Option<String>,
    /// Values for fields and elements. Missing objects on the way are created.
    pub set: Vec<(String, Value)>,
    /// New elements of lists. The position `-` is the end.
    pub insert: Vec<(String, Value)>,
    /// The fields and elements to remove.
    pub remove: Vec<String>,
}

/// Why a patch does not apply to a document.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    #[error("expected at most {EDITS_MAX} edits")]
    TooManyEdits,
    #[error("it has changed: expected the digest {expected}, found {found}")]
    DigestMismatch { expected: String, found: String },
    #[error("{pointer:?}: {cause}")]
    Pointer { pointer: String, cause: PointerError },
}

/// Why the field that a JSON pointer names cannot be edited.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PointerError {
    #[error("expected a pointer that begins with \"/\"")]
    NoLeadingSlash,
    #[error("expected at most {LEVELS_MAX} levels")]
    TooDeep,
    #[error("this field cannot be changed")]
    FixedField,
    #[error("expected an object or a list before {key:?}")]
    NotAContainer { key: String },
    #[error("expected a position below {end}, found {key:?}")]
    InvalidPosition { end: usize, key: String },
    #[error("expected a position in a list")]
    NotAList,
    #[error("there is no such field")]
    NoSuchField,
}

/// Identifies the content of a document. Its indexes do not count, because they differ between datacenters.
#[must_use]
pub fn digest(document: &Value) -> String {
    let mut content = document.clone();
    if let Some(fields) = content.as_object_mut() {
        fields.retain(|name, _| !matches!(name.as_str(), "CreateIndex" | "ModifyIndex" | "Status"));
    }
    content.sort_all_objects();
    let hash = Sha256::digest(content.to_string());
    format!("{:08x}", u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]))
}

impl Patch {
    pub(crate) fn set(pointer: impl Into<String>, value: impl Serialize) -> Self {
        Self { set: vec![(pointer.into(), json!(value))], ..Self::default() }
    }

    pub(crate) fn insert(pointer: impl Into<String>, value: Value) -> Self {
        Self { insert: vec![(pointer.into(), value)], ..Self::default() }
    }

    pub(crate) fn remove(pointer: impl Into<String>) -> Self {
        Self { remove: vec![pointer.into()], ..Self::default() }
    }

    /// Returns a copy of `original` with the edits applied: first all sets, then the inserts, then the removals. The
    /// fields in `fixed` identify the document, and must not be edited.
    ///
    /// # Errors
    /// The digest differs, a pointer does not fit the document, or a fixed field would change.
    pub fn apply(&self, original: &Value, fixed: &[&str]) -> Result<Value, PatchError> {
        if self.set.len() + self.insert.len() + self.remove.len() > EDITS_MAX {
            return Err(PatchError::TooManyEdits);
        }
        let found = digest(original);
        if let Some(expected) = &self.if_match
            && *expected != found
        {
            return Err(PatchError::DigestMismatch { expected: expected.clone(), found });
        }

        let mut document = original.clone();
        let mut edit = |pointer: &str, change: &dyn Fn(&mut Value, &str) -> Result<(), PointerError>| {
            let changed = parent(&mut document, pointer, fixed).and_then(|(parent, key)| change(parent, &key));
            changed.map_err(|cause| PatchError::Pointer { pointer: pointer.to_owned(), cause })
        };

        for (pointer, value) in &self.set {
            edit(pointer, &|parent, key| child(parent, key).map(|field| field.clone_from(value)))?;
        }
        for (pointer, value) in &self.insert {
            edit(pointer, &|parent, key| insert(parent, key, value))?;
        }
        for pointer in &self.remove {
            edit(pointer, &remove)?;
        }
        Ok(document)
    }
}

/// The value that contains the target of a pointer, and the last key.
fn parent<'a>(document: &'a mut Value, pointer: &str, fixed: &[&str]) -> Result<(&'a mut Value, String), PointerError> {
    let keys = pointer.strip_prefix('/').ok_or(PointerError::NoLeadingSlash)?.split('/');
    let mut keys: Vec<_> = keys.map(|key| key.replace("~1", "/").replace("~0", "~")).collect();
    if keys.len() > LEVELS_MAX {
        return Err(PointerError::TooDeep);
    }
    if fixed.iter().any(|name| weft_model::catalog::is_same_setting(name, &keys[0])) {
        return Err(PointerError::FixedField);
    }

    let last = keys.pop().unwrap_or_default();
    Ok((keys.iter().try_fold(document, |value, key| child(value, key))?, last))
}

fn child<'a>(parent: &'a mut Value, key: &str) -> Result<&'a mut Value, PointerError> {
    match parent {
        Value::Array(list) => position(key, list.len()).map(|at| &mut list[at]),
        Value::Object(_) | Value::Null => Ok(&mut parent[key]),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            Err(PointerError::NotAContainer { key: key.to_owned() })
        }
    }
}

fn position(key: &str, end: usize) -> Result<usize, PointerError> {
    key.parse().ok().filter(|at| *at < end).ok_or_else(|| PointerError::InvalidPosition { end, key: key.to_owned() })
}

fn insert(parent: &mut Value, key: &str, value: &Value) -> Result<(), PointerError> {
    if parent.is_null() {
        *parent = json!([]);
    }
    let list = parent.as_array_mut().ok_or(PointerError::NotAList)?;
    list.insert(if key == "-" { list.len() } else { position(key, list.len() + 1)? }, value.clone());
    Ok(())
}

fn remove(parent: &mut Value, key: &str) -> Result<(), PointerError> {
    match parent.as_array_mut() {
        Some(list) => list.remove(position(key, list.len())?),
        None => parent.as_object_mut().and_then(|fields| fields.shift_remove(key)).ok_or(PointerError::NoSuchField)?,
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_changes_only_what_it_names() {
        let document = json!({"Name": "a", "List": [1]});
        let apply = |patch: Patch| patch.apply(&document, &["Name"]);
        assert_eq!(apply(Patch::set("/Meta/a~1b", 2)), Ok(json!({"Name": "a", "List": [1], "Meta": {"a/b": 2}})));
        assert_eq!(apply(Patch::insert("/List/0", json!(0))), Ok(json!({"Name": "a", "List": [0, 1]})));
        assert_eq!(apply(Patch::remove("/List/0")), Ok(json!({"Name": "a", "List": []})));
        for pointer in ["", "List", "/List/2", "/List/x", "/List/0/x", "/name", &"/a".repeat(17)] {
            for patch in [Patch::set(pointer, 1), Patch::insert(pointer, json!(1)), Patch::remove(pointer)] {
                assert!(apply(patch).is_err(), "{pointer}");
            }
        }
        let guarded = |other| apply(Patch { if_match: Some(digest(&other)), ..Patch::default() }).is_ok();
        assert!(guarded(json!({"List": [1], "Name": "a", "ModifyIndex": 7})) && !guarded(json!({"Name": "a"})));
    }
}
