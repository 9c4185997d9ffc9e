//! Finds the virtual host for the host of a request, with Envoy's precedence: the exact name, the longest suffix
//! (`*.shop.test`), the longest prefix (`shop.*`), and then `*`.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::decode::Fault;

/// The positions of virtual hosts by their domains.
#[derive(Clone, Debug, Default)]
pub(super) struct Domains {
    exact: HashMap<Arc<str>, usize>,
    suffixes: Wildcards,
    prefixes: Wildcards,
    any: Option<usize>,
}

/// Domains without their `*`.
#[derive(Clone, Debug, Default)]
struct Wildcards {
    positions: HashMap<Box<str>, usize>,
    lengths: BTreeSet<usize>,
}

impl Domains {
    /// Adds a domain in lower case.
    pub(super) fn insert(&mut self, domain: &Arc<str>, position: usize) -> Result<(), Fault> {
        let former = match (domain.strip_prefix('*'), domain.strip_suffix('*')) {
            (Some(""), _) => self.any.replace(position),
            (Some(suffix), _) => self.suffixes.insert(suffix, position),
            (None, Some(prefix)) => self.prefixes.insert(prefix, position),
            (None, None) => self.exact.insert(Arc::clone(domain), position),
        };
        if former.is_some() {
            return Err(format!("the domain {domain} appears twice"));
        }
        Ok(())
    }

    /// The virtual host of all requests, if no domain but `*` exists.
    pub(super) fn only(&self) -> Option<usize> {
        let has_no_other =
            self.exact.is_empty() && self.suffixes.lengths.is_empty() && self.prefixes.lengths.is_empty();
        if has_no_other { self.any } else { None }
    }

    pub(super) fn find(&self, host: &str) -> Option<usize> {
        if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
            return self.find(&host.to_ascii_lowercase());
        }
        let by_suffix = || self.suffixes.longest(host, |length| host.get(host.len() - length..));
        let by_prefix = || self.prefixes.longest(host, |length| host.get(..length));
        self.exact.get(host).copied().or_else(by_suffix).or_else(by_prefix).or(self.any)
    }
}

impl Wildcards {
    fn insert(&mut self, text: &str, position: usize) -> Option<usize> {
        self.lengths.insert(text.len());
        self.positions.insert(text.into(), position)
    }

    /// `*` stands for at least one character.
    fn longest<'a>(&self, host: &str, part: impl Fn(usize) -> Option<&'a str>) -> Option<usize> {
        self.lengths.range(..host.len()).rev().find_map(|length| self.positions.get(part(*length)?)).copied()
    }
}
