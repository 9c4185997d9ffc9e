//! Conditions on an HTTP request, limited to those that all proxies support.

use weft_model::intention::RequiredClaim;

use crate::text::Text;

/// A condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expr {
    /// A condition that is true for every request, or for none.
    Always(bool),
    /// True if all conditions in the list are true, or if the list is empty.
    All(Vec<Expr>),
    /// True if at least one condition in the list is true.
    Any(Vec<Expr>),
    Not(Box<Expr>),
    /// True if the path of the request, without its query, matches.
    Path(Text),
    /// True if at least one line of the request's header matches.
    Header {
        name: String,
        text: Text,
    },
    /// True if the request has this header.
    HeaderPresent(String),
    /// True if the request has a valid JWT of this `jwt-provider`, with this value of a claim if one is given. A list of
    /// values has to contain it.
    Token {
        provider: String,
        claim: Option<RequiredClaim>,
    },
}

impl Expr {
    pub(super) fn not(self) -> Self {
        match self {
            Self::Always(holds) => Self::Always(!holds),
            Self::Not(inner) => *inner,
            other @ (Self::All(_)
            | Self::Any(_)
            | Self::Path(_)
            | Self::Header { .. }
            | Self::HeaderPresent(_)
            | Self::Token { .. }) => Self::Not(Box::new(other)),
        }
    }

    /// A condition that is true if all `parts` are true, simplified.
    pub(super) fn all(parts: Vec<Self>) -> Self {
        let mut parts: Vec<_> = parts.into_iter().filter(|part| *part != Self::Always(true)).collect();
        if parts.contains(&Self::Always(false)) {
            return Self::Always(false);
        }
        match parts.len() {
            0 => Self::Always(true),
            1 => parts.remove(0),
            _ => Self::All(parts),
        }
    }

    /// A condition that is true if any of `parts` is true, simplified.
    pub(super) fn any(parts: Vec<Self>) -> Self {
        let mut parts: Vec<_> = parts.into_iter().filter(|part| *part != Self::Always(false)).collect();
        if parts.contains(&Self::Always(true)) {
            return Self::Always(true);
        }
        match parts.len() {
            0 => Self::Always(false),
            1 => parts.remove(0),
            _ => Self::Any(parts),
        }
    }
}
