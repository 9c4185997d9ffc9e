//! The faults of a CA configuration.

use std::fmt;

use weft_model::Faults;

/// All faults of a CA configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigFaults {
    /// A message for each configuration key that is unknown or has a value that cannot be parsed.
    pub unreadable: Vec<String>,
    /// The faults of configuration values that can be parsed but are not allowed.
    pub refused: Faults,
}

impl fmt::Display for ConfigFaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.unreadable.is_empty() {
            return self.refused.fmt(f);
        }
        let messages: Vec<String> =
            self.unreadable.iter().cloned().chain(self.refused.0.iter().map(ToString::to_string)).collect();
        write!(f, "error decoding config: {} error(s) decoding:\n\n* {}", messages.len(), messages.join("\n* "))
    }
}

impl std::error::Error for ConfigFaults {}
