//! What the API asks for when a secondary datacenter leaves its federation.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use weft_model::acl::Token;

/// The choices of the operator.
#[derive(Clone, Debug, Default)]
pub struct DetachOptions {
    /// Whether the datacenter leaves without asking the others.
    pub is_forced: bool,
    /// The global tokens that go with the datacenter, and those that stay with the federation.
    pub take: BTreeSet<Uuid>,
    pub leave: BTreeSet<Uuid>,
    pub drain: Duration,
    /// The new management token of a datacenter with ACLs.
    pub management: Option<Token>,
}

/// What a detachment would do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DetachPlan {
    /// The global tokens that go with the datacenter.
    pub taken: BTreeSet<Uuid>,
    /// What the operator must resolve first.
    pub obstacles: Vec<String>,
    pub notes: Vec<String>,
}

/// A proxy or a datacenter that holds up the retirement of CA roots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Straggler {
    /// A sentence that names it.
    pub reason: String,
    pub is_connected: bool,
}
