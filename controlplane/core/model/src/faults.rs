//! Faults: the errors of a document such as a config entry, each with the path of its field.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The largest number of faults in the text of an error.
pub(crate) const DISPLAYED_MAX: usize = 100;

/// An error in a document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The path of the field that has the error, such as `Sources[0].Name`. Empty if the message itself names the
    /// field.
    pub path: String,
    /// The error text without the path of the field.
    pub message: String,
    /// Format the fault as a list (`1 error occurred:`) even if it is the only one. Consul does this for some errors.
    #[serde(default)]
    pub listed: bool,
    /// The path of the field if `path` is empty. Errors in files show it; API responses do not, because their texts are
    /// Consul's.
    #[serde(skip)]
    pub at: String,
}

impl Fault {
    /// The path of the field that has the error. Empty if it is unknown.
    #[must_use]
    pub fn place(&self) -> &str {
        if self.path.is_empty() { &self.at } else { &self.path }
    }

    /// The error text for errors in files: `service.port: expected a whole number, found "abc"`.
    #[must_use]
    pub fn in_file(&self) -> String {
        match self.place() {
            "" => self.message.clone(),
            place => format!("{place}: {}", self.message),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.is_empty() {
            return f.write_str(&self.message);
        }
        write!(f, "{} {}", self.path, self.message)
    }
}

/// All errors of a document, so that the user can fix them together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Faults(pub Vec<Fault>);

impl Faults {
    /// Adds a fault of the field at `path`. It is displayed as `<path> <message>`.
    pub fn add(&mut self, path: impl Into<String>, message: impl Into<String>) {
        self.0.push(Fault { path: path.into(), message: message.into(), listed: false, at: String::new() });
    }

    /// Adds a fault whose message itself names the field.
    pub fn say(&mut self, message: impl Into<String>) {
        self.say_at("", message);
    }

    /// Like [`Faults::say`], with the path of the field, which only errors in files show.
    pub fn say_at(&mut self, at: impl Into<String>, message: impl Into<String>) {
        self.0.push(Fault { path: String::new(), message: message.into(), listed: false, at: at.into() });
    }

    /// Adds a fault that is displayed as a list even if it is the only one.
    pub fn list(&mut self, message: impl Into<String>) {
        self.list_at("", message);
    }

    /// Like [`Faults::list`], with the path of the field, which only errors in files show.
    pub fn list_at(&mut self, at: impl Into<String>, message: impl Into<String>) {
        self.0.push(Fault { path: String::new(), message: message.into(), listed: true, at: at.into() });
    }

    /// Adds the faults of a nested document, whose path in this document is `path`.
    pub fn extend_from(&mut self, path: &str, inner: Self) {
        self.0.extend(inner.0.into_iter().map(|fault| {
            let below = |inner: &str| match (path, inner) {
                (path, "") => path.to_owned(),
                ("", inner) => inner.to_owned(),
                (path, item) if item.starts_with('[') => format!("{path}{item}"),
                (path, field) => format!("{path}.{field}"),
            };
            if fault.path.is_empty() {
                Fault { at: below(&fault.at), ..fault }
            } else {
                Fault { path: below(&fault.path), ..fault }
            }
        }));
    }

    /// `Ok` if there are no faults.
    ///
    /// # Errors
    /// The faults themselves.
    pub fn into_result(self) -> Result<(), Self> {
        if self.0.is_empty() { Ok(()) } else { Err(self) }
    }
}

impl fmt::Display for Faults {
    /// Displays one fault as its text, and several in Consul's list format (`N errors occurred:`).
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [one] if !one.listed => fmt::Display::fmt(one, f),
            many => {
                let noun = if many.len() == 1 { "error" } else { "errors" };
                write!(f, "{} {noun} occurred:", many.len())?;
                for fault in many.iter().take(DISPLAYED_MAX) {
                    write!(f, "\n\t* {fault}")?;
                }
                if many.len() > DISPLAYED_MAX {
                    write!(f, "\n\t* and {} more", many.len() - DISPLAYED_MAX)?;
                }
                f.write_str("\n\n")
            }
        }
    }
}

impl std::error::Error for Faults {}

/// Lets error types convert into their message.
///
/// Faults, API responses and the replies of the log carry errors as text, and take any `impl Into<String>`.
#[macro_export]
macro_rules! into_message {
    ($($error:ty),+) => {
        $(impl From<$error> for String {
            fn from(error: $error) -> Self {
                error.to_string()
            }
        })+
    };
}
