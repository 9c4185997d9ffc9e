//! Views of the whole mesh, each in one request, for the web UI and the command line.

mod lint;
mod nodes;
mod proxies;
mod stream;
mod topology;
mod unused;

pub(crate) use lint::{lint, lint_entries};
pub(crate) use nodes::nodes;
pub(crate) use proxies::{proxies, resources};
pub use stream::EventStreams;
pub(crate) use stream::stream;
pub(crate) use topology::topology;

use weft_model::catalog::Indexed;
use weft_model::health::{Check, CheckStatus};

/// The worst status of these checks; passing if there are none.
fn worst(checks: &[Indexed<Check>]) -> CheckStatus {
    checks.iter().map(|check| check.value.status).max().unwrap_or(CheckStatus::Passing)
}
