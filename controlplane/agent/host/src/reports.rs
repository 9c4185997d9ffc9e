//! The parts of a server that keep what proxies report about their calls.

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde_json::Value;
use weft_model::Datacenter;
use weft_policy::observed::{
    EdgeHistory, EdgeQuery, EdgeSummary, OutcomesQuery, OutsideCalls, PlainCallers, ProxyOutcomes, RefusalQuery,
    Refusals, SymptomReport, TapEvent, TapQuery, TrialCounts,
};

/// The edges of all servers.
pub trait Edges: Send + Sync {
    /// The sums in a window.
    fn summary(&self, query: EdgeQuery) -> BoxFuture<'_, EdgeSummary>;

    /// The sum of the selected edges for each step of a window.
    fn history(&self, query: EdgeQuery) -> BoxFuture<'_, EdgeHistory>;

    /// The counts of the edges to another datacenter, for its [`weft_policy::observed::Incoming`].
    fn outgoing(&self, query: EdgeQuery, to: Datacenter) -> BoxFuture<'_, Value>;
}

/// The taps of this server's clients.
pub trait Taps: Send + Sync {
    /// Taps the proxies of a service until the stream is dropped or has reached its time limit.
    ///
    /// # Errors
    /// The limit of concurrent taps is reached.
    fn tap(&self, query: TapQuery) -> Result<BoxStream<'static, TapEvent>, TooManyTaps>;
}

/// The limit of concurrent taps is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Too many clients are tapping proxies through this server; stop one of them, then try again")]
pub struct TooManyTaps;

/// Asks a server what some proxies have reported to it.
pub const OUTCOMES: weft_calls::Call<OutcomesQuery, Vec<ProxyOutcomes>> = weft_calls::Call::new("outcomes");

/// Asks a server for the current reports about sick instances.
pub const SYMPTOMS: weft_calls::Call<(), Vec<SymptomReport>> = weft_calls::Call::new("symptoms");

/// Asks a server for the refusals that its proxies have reported.
pub const REFUSALS: weft_calls::Call<RefusalQuery, Refusals> = weft_calls::Call::new("refusals");

/// Asks a server for the callers without TLS that its proxies have reported.
pub const PLAIN_CALLERS: weft_calls::Call<RefusalQuery, PlainCallers> = weft_calls::Call::new("plain-callers");

/// The connections to hosts outside the mesh that a server knows.
pub const OUTSIDE_CALLS: weft_calls::Call<RefusalQuery, OutsideCalls> = weft_calls::Call::new("outside-calls");

/// Asks a server for its counts of the trial with this ID.
pub const TRIAL_COUNTS: weft_calls::Call<u64, TrialCounts> = weft_calls::Call::new("trial");
