//! The conditions in the status of an object.

use serde_json::{Value, json};

use crate::kubernetes::Object;
use crate::kubernetes::api::{Condition, ConditionStatus};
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
    generation: i64,
    former: &'a [Condition],
    /// The current time, as Kubernetes writes it.
    now: &'a str,
}

impl<'a> Conditions<'a> {
    pub(crate) fn new<Spec>(object: &Object<Spec>, former: &'a [Condition], now: &'a str) -> Self {
        Self { generation: object.metadata.generation.unwrap_or_default(), former, now }
    }

    /// A condition that is true unless there is a fault.
    pub(crate) fn unless(self, kind: &str, fault: Option<&Fault>) -> Value {
        match fault {
            None => self.stated(kind, true, kind, ""),
            Some(fault) => self.stated(kind, false, fault.reason, &fault.message),
        }
    }

    pub(crate) fn stated(self, kind: &str, is_true: bool, reason: &str, message: &str) -> Value {
        let status = if is_true { ConditionStatus::True } else { ConditionStatus::False };
        let unchanged = self.former.iter().find(|former| former.kind == kind && former.status == status);
        let since = unchanged.map_or(Some(self.now), |former| former.last_transition_time.as_deref());
        json!({
            "type": kind, "status": status.to_string(), "reason": reason, "message": shortened(message),
            "observedGeneration": self.generation, "lastTransitionTime": since,
        })
    }
}
