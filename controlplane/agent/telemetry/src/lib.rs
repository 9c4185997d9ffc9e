//! What proxies report about their calls, and the agent's own spans. Each server keeps the reports of its proxies in
//! memory, and a request of a client asks all servers. Only the existence of an edge goes into the replicated state.

pub mod access_logs;
pub mod edges;
pub mod recorder;
pub mod span_export;
