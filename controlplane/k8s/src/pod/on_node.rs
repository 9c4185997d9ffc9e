//! A proxy that the node runs for a pod: its states, and what the node needs to know about it.
//!
//! ```text
//! label ─> Joining ─proxy listens, rules are written─> OlderConnections ─> Joined ─> Leaving ─> Left ─rules are gone─> no label
//! ```

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::annotations::{self, Annotations};
use super::containers::{self, Containers, Program};
use super::{Workload, probes};
use crate::kubernetes::Object;
use crate::kubernetes::api::PodObject;
use crate::names::{INJECTED_LABEL, ON_NODE};
use crate::prober;
use crate::settings::Settings;

/// The threads of a proxy by default, and at most. All pods share the threads of their node.
const THREADS: u16 = 2;
const THREADS_MAX: u16 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum NodeState {
    /// The proxy is registered, so that it gets its configuration. Callers still reach the pod in plain text.
    Joining,
    /// Connections that are older than the rules go on without the proxy.
    OlderConnections,
    Joined,
    /// Callers change to plain text.
    Leaving,
    /// The node removes the rules and the proxy.
    Left,
}

impl NodeState {
    /// `None` unless the node runs the pod's proxy.
    pub(crate) fn of<Spec, Status>(pod: &Object<Spec, Status>) -> Option<Self> {
        let all = [Self::OlderConnections, Self::Joined, Self::Leaving, Self::Left];
        let state = all.into_iter().find(|state| pod.annotation(annotations::NODE_STATE) == Some(state.as_str()));
        (pod.label(INJECTED_LABEL) == Some(ON_NODE)).then(|| state.unwrap_or(Self::Joining))
    }

    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::OlderConnections => "older-connections",
            Self::Joined => "joined",
            Self::Leaving => "leaving",
            Self::Left => "left",
        }
    }

    /// Whether other proxies call the pod with mutual TLS.
    pub(crate) const fn gets_calls(self) -> bool {
        matches!(self, Self::OlderConnections | Self::Joined)
    }
}

/// What a sidecar has in the spec of its pod.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodeProxy {
    /// The arguments and the variables of weft, whose working directory has its files.
    pub(crate) arguments: Vec<String>,
    pub(crate) variables: Vec<(String, String)>,
    /// The flags of `weft connect redirect-traffic`, without the user of the proxy.
    pub(crate) rules: Vec<String>,
    /// The ports that the kubelet calls.
    pub(crate) probed_ports: BTreeSet<u16>,
}

impl NodeProxy {
    pub(crate) fn of(settings: &Settings, pod: &PodObject) -> Result<Self, String> {
        let workload = Workload::read(pod)?;
        let annotations = Annotations(pod.annotations());
        let containers = Containers { settings, annotations, program: Program::Weft };
        let mut variables = containers.variables([pod.namespace(), pod.name(), pod.spec.node_name.as_str()], ".");
        variables.extend(
            workload.merged_metrics.iter().map(|probe| (prober::VARIABLE.to_owned(), json!([probe]).to_string())),
        );
        let excluded = containers::ports(annotations, annotations::EXCLUDE_INBOUND_PORTS, &workload)?;
        let threads = containers.threads()?.map_or(THREADS, |wanted| wanted.get().min(THREADS_MAX));
        let arguments = Containers::built_in_proxy(".", &format!("--concurrency {threads}"));
        let rules = containers.rules(&workload, &excluded)?;
        Ok(Self { arguments, variables, rules, probed_ports: probes::ports(&pod.spec) })
    }
}
