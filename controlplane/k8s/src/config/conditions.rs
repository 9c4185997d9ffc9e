//! The conditions in the status of an object.

use serde_json::{Value, json};

use crate::kubernetes::{Object, items};
use crate::report::shortened;

/// Why a condition is false.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The reason in one word, as the API of the object defines it.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Fault {
    pub(crate) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }

    /// A function that gives a message this reason.
    pub(crate) fn with(reason: &'static str) -> impl Fn(String) -> Self {
        move |message| Self { reason, message }
    }
}

/// Builds the conditions of an object. `former` are the stored ones, whose times stay unless their status changes.
#[derive(Clone, Copy)]
pub(crate) struct Conditions<'a> {
    pub(crate) object: &'a Object,
    pub(crate) former: &'a Value,
    /// The current time, as Kubernetes writes it.
    pub(crate) now: &'a str,
}

impl Conditions<'_> {
    /// A condition that is true unless there is a fault.
    pub(crate) fn unless(self, kind: &str, fault: Option<&Fault>) -> Value {
        match fault {
            None => self.stated(kind, true, kind, ""),
            Some(fault) => self.stated(kind, false, fault.reason, &fault.message),
        }
    }

    pub(crate) fn stated(self, kind: &str, is_true: bool, reason: &str, message: &str) -> Value {
        let status = if is_true { "True" } else { "False" };
        let former = items(self.former).iter().find(|former| former["type"] == kind && former["status"] == status);
        json!({
            "type": kind, "status": status, "reason": reason, "message": shortened(message),
            "observedGeneration": self.object.metadata.generation.unwrap_or_default(),
            "lastTransitionTime": former.map_or_else(|| json!(self.now), |former| former["lastTransitionTime"].clone()),
        })
    }
}
