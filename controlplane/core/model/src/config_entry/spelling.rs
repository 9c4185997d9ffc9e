//! How a client of Consul has spelled the references of a config entry. A full name does not tell whether its namespace was
//! written or inherited, and Terraform plans a change unless it reads what it has written.
//!
//! The key [`KEY`] of the entry's `Meta` has a hexadecimal digit of flags for each reference, and the last digit repeats. No
//! flag changes the meaning of a reference, so an edit that leaves the key as it is does no harm.

use std::collections::{BTreeMap, VecDeque};

use serde_json::Value;

use super::namespaces::{Form, NAMESPACE, Object, Reference, each, inherited, set, text, to_full_names};
use super::{ConfigEntry, Kind};
use crate::names::namespace::{self, DEFAULT};

const KEY: &str = "weft-spelling";
const PARTITION: &str = "Partition";

/// In an entry of `default`, the reference names a namespace that its full name does not show: `default`, or that of another
/// entry, whose name may have a slash.
const NAMES_NAMESPACE: u32 = 1;
/// In an entry of another namespace, the reference names none.
const INHERITS: u32 = 2;
const NAMES_PARTITION: u32 = 4;
/// A target has only a namespace, and stands for the entry's own service there.
const LACKS_SERVICE: u32 = 8;

/// The flags of the references in a written document, by their path and full name.
#[derive(Default)]
pub struct Spelling(BTreeMap<(&'static str, String), VecDeque<u32>>);

impl Spelling {
    /// Records how each reference of a config entry was written: which defaults it spells out, and what it omits.
    ///
    /// Without `keeps_omissions`, a reference is read with the namespace and the service that it inherits.
    #[must_use]
    pub fn of(mut document: Value, keeps_omissions: bool) -> Self {
        let Some(object) = document.as_object_mut() else { return Self::default() };
        let Some(kind) = Kind::parse(&text(object, "Kind")) else { return Self::default() };
        let is_default = namespace::is_default(&text(object, NAMESPACE));

        let flags = map(kind, &mut document, |object, Reference(_, key, form)| {
            let given = text(object, NAMESPACE);
            let name = text(object, key);
            let flags = [
                (NAMES_NAMESPACE, is_default && (given == DEFAULT || (*form == Form::Entry && !given.is_empty()))),
                (INHERITS, keeps_omissions && !is_default && given.is_empty() && !name.is_empty()),
                (NAMES_PARTITION, text(object, PARTITION) == DEFAULT),
                (LACKS_SERVICE, keeps_omissions && *key == "Service" && name.is_empty() && !given.is_empty()),
            ];
            flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).sum::<u32>()
        });

        // The flags are stored under the places that the references have once their names are qualified.
        let mut spelling = Self::default();
        if flags.iter().any(|flags| *flags != 0) && to_full_names(kind, &mut document).is_ok() {
            for (place, flags) in places(kind, &mut document).into_iter().zip(flags) {
                spelling.0.entry(place).or_default().push_back(flags);
            }
        }
        spelling
    }

    /// Stores the spelling in the decoded entry, if its `Meta` has room.
    #[must_use]
    pub fn record(mut self, mut entry: ConfigEntry) -> ConfigEntry {
        entry.meta_mut().remove(KEY);
        if self.0.is_empty() {
            return entry;
        }
        let mut stored = entry.to_json();
        let flags = |place| self.0.get_mut(&place).and_then(VecDeque::pop_front).unwrap_or_default();
        let mut flags: Vec<u32> = places(entry.kind(), &mut stored).into_iter().map(flags).collect();
        while matches!(flags[..], [.., before, last] if before == last) {
            flags.pop();
        }
        let digits = flags.into_iter().filter_map(|flags| char::from_digit(flags, 16)).collect();
        entry.meta_mut().insert(KEY.to_owned(), digits);
        if entry.validate().is_err() {
            entry.meta_mut().remove(KEY);
        }
        entry
    }

    /// Gives an entry the spelling of the stored one if that is their only difference, so that its write changes nothing.
    #[must_use]
    pub fn keep(entry: ConfigEntry, stored: &ConfigEntry) -> ConfigEntry {
        let Some(digits) = stored.meta().get(KEY) else { return entry };
        let mut spelled = entry.clone();
        spelled.meta_mut().insert(KEY.to_owned(), digits.clone());
        if spelled == *stored { spelled } else { entry }
    }
}

/// Spells the references of a document as its author did: adds the `Namespace` and `Partition` fields that were
/// written, and removes the fields that were left out. The document is in Consul's form, and in the namespace `own`.
pub(super) fn restore(kind: Kind, document: &mut Value, own: &str) {
    let Some(digits) = document.as_object_mut().and_then(take_digits) else { return };
    let service = namespace::split(document["Name"].as_str().unwrap_or_default()).1.to_owned();

    // Each reference has one hexadecimal digit of flags, and the last digit applies to all further references.
    let mut digits = digits.chars();
    let mut flags = 0;
    map(kind, document, |object, Reference(_, key, _)| {
        flags = digits.next().and_then(|digit| digit.to_digit(16)).unwrap_or(flags);
        let given = text(object, NAMESPACE);
        let name = text(object, key);

        if flags & NAMES_NAMESPACE != 0 && own == DEFAULT && given.is_empty() {
            let (theirs, local) = namespace::split(&name);
            set(object, NAMESPACE, theirs);
            if local != name {
                set(object, key, local);
            }
        }

        if flags & INHERITS != 0 && given == inherited(own, &name) {
            object.shift_remove(NAMESPACE);
        } else if flags & LACKS_SERVICE != 0 && *key == "Service" && name == service && !given.is_empty() {
            object.shift_remove(*key);
        }
        if flags & NAMES_PARTITION != 0 {
            set(object, PARTITION, DEFAULT);
        }
    });
}

fn take_digits(document: &mut Object) -> Option<String> {
    let meta = document.get_mut("Meta")?.as_object_mut()?;
    let digits = meta.shift_remove(KEY)?;
    if meta.is_empty() {
        document.shift_remove("Meta");
    }
    digits.as_str().map(str::to_owned)
}

fn places(kind: Kind, document: &mut Value) -> Vec<(&'static str, String)> {
    map(kind, document, |object, Reference(path, key, _)| (*path, text(object, key)))
}

/// The results of `act` for the references that have a field `Namespace` in Consul.
fn map<T>(kind: Kind, document: &mut Value, mut act: impl FnMut(&mut Object, &Reference) -> T) -> Vec<T> {
    let mut results = Vec::new();
    drop(each(kind, document, &mut |object, reference| {
        if matches!(reference.2, Form::Service | Form::Entry) {
            results.push(act(object, reference));
        }
        Ok(())
    }));
    results
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_unchanged_entry_keeps_the_stored_spelling() {
        let document = |action: &str| {
            let source = json!({"Name": "web", "Namespace": "default", "Action": action});
            json!({"Kind": "service-intentions", "Name": "db", "Sources": [source]})
        };
        let [same, other] = ["allow", "deny"].map(|action| ConfigEntry::decode(document(action)).unwrap());
        let stored = Spelling::of(document("allow"), false).record(same.clone());
        assert_ne!(same, stored);
        assert_eq!(Spelling::keep(same, &stored), stored);
        assert_eq!(Spelling::keep(other.clone(), &stored), other);
    }
}
