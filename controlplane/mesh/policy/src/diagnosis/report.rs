//! The JSON of `/v1/weft/troubleshoot`.

use serde::{Deserialize, Serialize};
use weft_model::NodeName;

/// The steps of a call in their order. The first one that has failed is the cause.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Diagnosis {
    pub verdict: Verdict,
    pub steps: Vec<Step>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Works,
    Fails,
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Step {
    pub outcome: Outcome,
    /// The kind of a cause, for scripts.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub code: String,
    pub message: String,
    /// What to do.
    pub advice: Option<String>,
    /// The lines for a POSIX shell that do it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<String>,
    /// The node on which the commands have to run; `None`: any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Passed,
    Failed,
    /// A fact that may explain a failed call.
    Note,
    #[default]
    #[serde(other)]
    Unknown,
}

impl Step {
    pub(crate) fn passed(message: String) -> Self {
        Self { outcome: Outcome::Passed, message, ..Self::default() }
    }

    pub(crate) fn failed(code: &str, message: String, advice: impl Into<String>) -> Self {
        Self { outcome: Outcome::Failed, code: code.to_owned(), ..Self::unknown(message, advice) }
    }

    pub(crate) fn unknown(message: String, advice: impl Into<String>) -> Self {
        Self { message, advice: Some(advice.into()), ..Self::default() }
    }

    #[must_use]
    pub fn note(message: String) -> Self {
        Self { outcome: Outcome::Note, message, ..Self::default() }
    }
}
