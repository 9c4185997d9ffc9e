//! Notices about settings that proxies ignore or apply differently. They are shown to users; no code reads their texts.

use std::fmt;

/// A notice about a setting that was ignored or replaced.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Notice {
    /// The subject of the notice, for example `public listener of web-sidecar-proxy`.
    pub about: String,
    /// Why the setting is ignored or replaced, and the behavior instead.
    pub reason: String,
    /// Whether the setting is in force and needs no correction, so that the notice only tells its writer of a consequence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_advisory: bool,
}

impl Notice {
    /// Creates a notice.
    #[must_use]
    pub fn new(about: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { about: about.into(), reason: reason.into(), is_advisory: false }
    }

    /// Creates a notice about an unsupported setting.
    #[must_use]
    pub fn no_effect(about: impl Into<String>, setting: impl fmt::Display) -> Self {
        Self::new(about, format!("{setting} is not supported yet and has no effect"))
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.about, self.reason)
    }
}
