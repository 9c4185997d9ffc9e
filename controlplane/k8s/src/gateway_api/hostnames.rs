//! The host names of listeners and routes. An empty name stands for all hosts, and `*.example.com` for all below a domain.

use std::cmp::Reverse;

/// The place of a host name among those that match a request: the smaller one comes first.
pub(crate) type Specificity = Reverse<(bool, usize)>;

pub(crate) fn specificity(hostname: &str) -> Specificity {
    Reverse((!hostname.is_empty() && !hostname.starts_with('*'), hostname.len()))
}

/// The hosts that both names stand for; `None` if there are none.
pub(crate) fn intersection<'a>(one: &'a str, other: &'a str) -> Option<&'a str> {
    if covers(one, other) { Some(other) } else { covers(other, one).then_some(one) }
}

/// Whether `wide` stands for all hosts of `narrow`.
pub(crate) fn covers(wide: &str, narrow: &str) -> bool {
    wide.is_empty() || wide == narrow || wide.strip_prefix('*').is_some_and(|domain| narrow.ends_with(domain))
}
