//! A trial: intentions that are not committed yet, by which sidecars judge live requests without enforcing the result.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::config_entry::{NetworkIntentions, NetworkRule};
use crate::intention::{DefaultPolicy, Intention};
use crate::remembered::Losses;
use crate::{ServiceName, Timestamp};

/// The trial of a datacenter. Its ID is the log index at which it has started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Trial {
    /// The services whose intentions would change.
    pub services: BTreeMap<ServiceName, TrialService>,
    /// The default intention policy that is tried, if it is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_policy: Option<DefaultPolicy>,
    /// The transparent callers that would get other rules for hosts outside the mesh, with the text of these rules.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub outside: BTreeMap<ServiceName, String>,
    /// The remembered edges that the candidate would refuse. They are found at the start, while the candidate exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remembered: Option<Losses>,
    /// The log index of the state from which the candidate was made.
    pub based_on: u64,
    pub since: Timestamp,
    /// The time from which the leader ends the trial, if its client has not.
    pub until: Timestamp,
}

/// A service in a trial.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrialService {
    /// The intentions that the service would enforce, sorted by precedence.
    pub intentions: Vec<Intention>,
    /// Whether the intentions of the service would stay the same. `intentions` is empty then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_intentions: bool,
    /// Whether the service has an HTTP port. Sidecars judge only there: a change of the rules for TCP would close all
    /// connections.
    pub is_http: bool,
    /// Whether the service would stop accepting connections without TLS: from anywhere, or from one of its networks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub becomes_strict: bool,
    /// The networks from which it would still accept them then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub networks: Option<NetworkIntentions>,
}

impl TrialService {
    /// Whether the service would refuse a connection without TLS that it accepts now.
    #[must_use]
    pub fn refuses_plain(&self, from: Option<IpAddr>, port: Option<u16>) -> bool {
        let mut rules = self.networks.iter().flat_map(NetworkIntentions::rules);
        let is_admitted =
            from.is_some_and(|from| rules.any(|rule| rule.covers(NetworkRule { network: from.into(), port })));
        self.becomes_strict && !is_admitted
    }
}

impl Trial {
    /// Whether both trials are about one namespace. That of the default policy is about all.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|trial| {
            let all = trial.services.keys().chain(trial.outside.keys()).map(ServiceName::namespace);
            BTreeSet::from_iter(all)
        });
        self.default_policy.or(other.default_policy).is_some() || !own.is_disjoint(&others)
    }

    /// The services that would stop accepting connections without TLS.
    pub fn strict_services(&self) -> impl Iterator<Item = &ServiceName> {
        self.services.iter().filter(|(_, service)| service.becomes_strict).map(|(name, _)| name)
    }

    /// The services whose sidecars judge requests.
    pub fn http_services(&self) -> impl Iterator<Item = &ServiceName> {
        self.services.iter().filter(|(_, service)| service.is_http).map(|(name, _)| name)
    }
}
