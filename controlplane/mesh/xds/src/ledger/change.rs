//! How far a change of the replicated state has reached the connected proxies.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weft_model::{ServiceName, Topic};

/// How far a change of the replicated state has reached the proxies that are connected to this server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeStatus {
    /// The number of proxies that enforce the change.
    pub enforcing: u64,
    /// Connected proxies that do not enforce the change yet, or have refused it.
    pub pending: Vec<PendingProxy>,
}

/// A connected proxy that does not enforce a change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PendingProxy {
    /// The catalog node on which the proxy is registered.
    pub node: String,
    /// The service ID of the proxy.
    pub proxy: String,
    /// The error text of the proxy, if it has refused the change.
    pub refusal: Option<String>,
}

/// A change of policy.
#[derive(Clone, Copy)]
pub struct PolicyChange<'a> {
    /// The Raft index of the change.
    pub index: u64,
    /// The only services whose sidecars the change can concern; `None`: any.
    pub services: Option<&'a BTreeSet<ServiceName>>,
    /// Whether the change may have touched a topic of the state.
    pub touches: &'a (dyn Fn(&Topic) -> bool + Sync),
    /// Whether a log entry in this range of indexes may have written something that the change names too.
    pub builds_on: &'a (dyn Fn(RangeInclusive<u64>) -> bool + Sync),
}

/// Whether the proxy of one ADS stream enforces a change of policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamAck {
    /// The catalog node on which the proxy is registered.
    pub node: String,
    /// The service ID of the proxy.
    pub proxy: String,
    /// `None`: the change does not concern the proxy.
    pub standing: Option<AckStatus>,
}

/// Whether one proxy enforces one change, from best to worst.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AckStatus {
    /// The proxy has acknowledged all resources that the change has altered.
    Enforcing,
    /// The proxy has not answered yet.
    Pending,
    /// The proxy has refused the change with this error text.
    Refused(Arc<str>),
}
