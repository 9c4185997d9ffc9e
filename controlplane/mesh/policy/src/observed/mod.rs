//! What the servers know beside the state: the calls that proxies have reported, and the proxies themselves.

mod access_logs;
mod edges;
mod outcomes;
pub mod proxies;
mod symptoms;
mod trial;

pub use access_logs::{
    OutsideCall, OutsideCalls, PlainCaller, PlainCallers, Refusal, RefusalCount, RefusalQuery, Refusals, RefusedPair,
    ReportingProxy, RequestLine, TapEvent, TapQuery, TapStatus, TappedRequest,
};
pub use edges::{
    EdgeHistory, EdgePoint, EdgeQuery, EdgeSummary, Incoming, ObservedEdge, ObservedService, PortProtocol,
    RemoteService, TrafficStats,
};
pub use outcomes::{CallCounts, ClusterOutcomes, OutcomesQuery, ProxyOutcomes, Sample};
pub use symptoms::{CalledTarget, SickEndpoint, SymptomReport};
pub use trial::{JudgedRequests, TrialCounts, TrialPair};
