//! Test helpers: federated datacenters on their own loopback addresses, and calls whose results are recorded.

#[path = "../../e2e/harness/backend.rs"]
#[allow(dead_code)]
mod backend;
#[path = "../../e2e/harness/background_calls.rs"]
#[allow(dead_code)]
mod background_calls;
#[path = "../../e2e/harness/call.rs"]
#[allow(dead_code)]
mod call;
#[path = "../../e2e/harness/http.rs"]
#[allow(dead_code)]
mod http;
#[path = "../../e2e/harness/ports.rs"]
#[allow(dead_code)]
mod ports;
#[path = "../../e2e/harness/process.rs"]
#[allow(dead_code)]
mod process;
#[path = "../../e2e/harness/scratch.rs"]
#[allow(dead_code)]
mod scratch;
#[path = "../../e2e/harness/until.rs"]
#[allow(dead_code)]
mod until;

mod datacenter;
mod program;
mod upstream;

pub(crate) use background_calls::BackgroundCalls;
pub(crate) use call::Line;
pub(crate) use datacenter::{Datacenter, Federation, Sidecar};
use ports::free_port;
pub(crate) use scratch::{Parallelism, Scratch};
pub(crate) use until::{SECOND, print_times, until_ok};
pub(crate) use upstream::{Protocol, Upstream};
