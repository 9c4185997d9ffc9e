//! The lines and columns of the parts of an HCL document, for error messages.

use std::collections::BTreeMap;
use std::fmt;

use crate::decode::fold;
use crate::faults::Faults;

/// A line and column in a text. Both start at 1, and columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    pub line: usize,
    pub column: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// The lines and columns of a value in a document and of its inner values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Places {
    /// The line and column of the value, or of its key if it has one.
    pub at: Place,
    /// The lines and columns of an object's values, by key.
    pub fields: BTreeMap<String, Self>,
    /// The lines and columns of a list's values.
    pub items: Vec<Self>,
}

impl Places {
    /// The line and column of a value without inner values.
    #[must_use]
    pub fn new(at: Place) -> Self {
        Self { at, fields: BTreeMap::new(), items: Vec::new() }
    }

    /// The line and column of the value at a path such as `service.checks[0].http`. If the value is missing, those of
    /// the nearest existing parent. Keys match without regard to case and underscores.
    #[must_use]
    pub fn find(&self, path: &str) -> Place {
        self.descend(&fold(path))
    }

    /// Adds the line and column to each fault, and sorts the faults by them.
    #[must_use]
    pub fn explain(&self, faults: &Faults) -> Faults {
        let mut found: Vec<_> = faults.0.iter().map(|fault| (self.find(fault.place()), fault)).collect();
        found.sort_by_key(|(place, _)| (place.line, place.column));
        let mut explained = Faults::default();
        for (place, fault) in found {
            // An error that concerns the whole document has no line and column.
            let place = if fault.place().is_empty() { String::new() } else { format!("{place}: ") };
            explained.say(format!("{place}{}", fault.in_file()));
        }
        explained
    }

    /// Finds the position in the text of the value at `path`, such as `checks[0].name`, below this value.
    fn descend(&self, path: &str) -> Place {
        let mut path = path;
        // In HCL, a single block is equivalent to a list with one block.
        while self.items.is_empty()
            && let Some((position, rest)) = path.strip_prefix('[').and_then(|path| path.split_once(']'))
            && position.parse::<usize>().is_ok()
        {
            path = rest;
        }

        if path.is_empty() {
            return self.at;
        }

        if let Some((position, rest)) = path.strip_prefix('[').and_then(|path| path.split_once(']')) {
            return match position.parse::<usize>() {
                Ok(position) => self.items.get(position).map_or(self.at, |item| item.descend(rest)),
                // A key of a map: `meta["x"]`.
                Err(_) => self.field(&format!("{}{rest}", position.trim_matches('"'))),
            };
        }

        let path = path.strip_prefix('.').unwrap_or(path);
        match self.items.as_slice() {
            [only] => only.descend(path),
            _ => self.field(path),
        }
    }

    /// Finds the line and column of the value at `path`, which begins with a key. Keys may contain dots, so the longest
    /// matching key is chosen.
    fn field(&self, path: &str) -> Place {
        let fitting = self.fields.iter().filter_map(|(key, inner)| {
            let key = fold(key);
            let rest =
                path.strip_prefix(key.as_str()).filter(|rest| rest.is_empty() || rest.starts_with(['.', '[']))?;
            Some((key.len(), inner, rest))
        });
        fitting.max_by_key(|(length, ..)| *length).map_or(self.at, |(_, inner, rest)| inner.descend(rest))
    }
}
