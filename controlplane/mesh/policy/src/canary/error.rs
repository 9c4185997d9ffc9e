//! Why a canary cannot start, or cannot make a change.

use weft_model::config_entry::Kind;
use weft_model::config_entry::canary::{Phase, Version};
use weft_model::{Datacenter, Faults, GoDuration};

use crate::prove::CallerMismatch;

/// Why a canary cannot start, or cannot make a change. `name` is always the service whose calls the canary shifts.
#[derive(Debug, thiserror::Error)]
pub enum CanaryError {
    #[error("it is {phase}, and cannot be {verb}")]
    WrongPhase { phase: Phase, verb: &'static str },
    /// The [gap](super::Observation::gap) that the servers have reported.
    #[error("{0}")]
    IncompleteObservation(String),

    #[error("{version} is neither a subset in the service-resolver of {name}, nor a service with a sidecar")]
    UnknownVersion { name: String, version: Version },
    #[error("{0} has no healthy instance")]
    NoInstance(Version),
    #[error("{version} has no healthy instance in {datacenter}")]
    NoInstanceIn { version: Version, datacenter: Datacenter },
    #[error("{old} and {new} overlap: name two subsets, or two services")]
    OverlappingVersions { old: Version, new: Version },
    #[error("the calls for {0} are split or redirected: name the version that gets them")]
    ReroutedVersion(Version),
    #[error(transparent)]
    OtherCallers(#[from] CallerMismatch),

    #[error("Deadline must be at least {0}, because of the report_interval_ms of the mesh")]
    ShortDeadline(GoDuration),
    #[error("{name} has the protocol {protocol}: set http, http2 or grpc in its service-defaults")]
    NotHttp { name: String, protocol: String },
    #[error(
        "a route for a header cannot pass the splitter of {0}: name a subset or another service as the new version"
    )]
    HeaderRouteToSplitter(Version),
    #[error(
        "the {} of {name} comes from a resource of Kubernetes, which would undo each step: delete that resource",
        .kind.as_str()
    )]
    ManagedByKubernetes { kind: Kind, name: String },

    #[error("the service-splitter of {name} sends no calls to {old}: name the version that gets them as the old one")]
    NoSplitForOld { name: String, old: Version },
    #[error("the service-splitter of {name} has several splits for one version")]
    RepeatedSplit { name: String },
    #[error("the calls for {name} go to {current}, not to {old}")]
    OldIsNotCurrent { name: String, current: Version, old: Version },
    #[error("the entries of {name} send no calls to {old} or {new}")]
    EntriesMissVersions { name: String, old: Version, new: Version },
    #[error("the service-splitter sends no calls to {old} or {new}")]
    SplitterMissesVersions { old: Version, new: Version },
    #[error("the service-router would be invalid: {0}")]
    InvalidRouter(Faults),
    /// The first error of the transaction that would make the last step.
    #[error("{0}")]
    LastStepRefused(String),
}
