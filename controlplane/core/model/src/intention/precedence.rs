//! The order in which intentions apply.

use crate::ServiceName;
use crate::names::ALL;

/// An intention's precedence in Consul. Exact names precede wildcards, and the destination counts
/// more than the source.
#[must_use]
pub fn precedence(source: &ServiceName, destination: &ServiceName) -> u8 {
    let rank = |name: &ServiceName| u8::from(*name != ALL) + u8::from(!name.is_wildcard());
    3 * rank(destination) + rank(source) + 1
}
