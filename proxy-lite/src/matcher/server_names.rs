//! The filter chains of a listener by the server name that a TLS client asks for.

use std::collections::BTreeMap;

use weft_proto::envoy::listener::{FilterChain, FilterChainMatch};
use weft_proto::message;

/// The names of filter chains by server name. `*.a.test` stands for all names that end with `.a.test`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerNames(BTreeMap<String, String>);

impl ServerNames {
    /// Reads the names; `None`: other criteria select the filter chains. A chain without criteria gets no name.
    pub(crate) fn read(chains: &[FilterChain]) -> Option<Self> {
        let mut names = BTreeMap::new();
        for chain in chains {
            let Some(criteria) = &chain.filter_chain_match else { continue };
            let only = message!(FilterChainMatch { server_names: criteria.server_names.clone() });
            if only.server_names.is_empty() || *criteria != only {
                return None;
            }
            names.extend(only.server_names.into_iter().map(|name| (name, Self::key(chain).to_owned())));
        }
        Some(Self(names))
    }

    /// What identifies a filter chain in the versions of its listener. The name of a chain with TLS changes with each cut.
    pub(crate) fn key(chain: &FilterChain) -> &str {
        let first = chain.filter_chain_match.as_ref().and_then(|criteria| criteria.server_names.first());
        match first {
            Some(server_name) if chain.name.is_empty() || chain.transport_socket.is_some() => server_name,
            _ => &chain.name,
        }
    }

    /// The filter chain of the longest name that fits.
    pub(crate) fn chain(&self, server_name: &str) -> Option<&str> {
        let name = server_name.to_ascii_lowercase();
        let after_dots = name.match_indices('.').map(|(dot, _)| format!("*{}", &name[dot..]));
        let mut fitting = std::iter::once(name.clone()).chain(after_dots);
        fitting.find_map(|name| self.0.get(&name)).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_fitting_name_wins() {
        let chain = |name: &str, names: &[&str]| {
            let server_names = names.iter().map(|name| (*name).to_owned()).collect();
            let filter_chain_match = Some(message!(FilterChainMatch { server_names }));
            message!(FilterChain { name: name.to_owned(), filter_chain_match })
        };
        let names = ServerNames::read(&[chain("one", &["a.test", "*.a.test"]), chain("two", &["*.b.a.test"])]);
        let names = names.unwrap_or_default();
        for (name, wanted) in [
            ("a.test", Some("one")),
            ("A.test", Some("one")),
            ("x.a.test", Some("one")),
            ("x.y.a.test", Some("one")),
            ("b.a.test", Some("one")),
            ("x.b.a.test", Some("two")),
            ("test", None),
            ("", None),
        ] {
            assert_eq!(names.chain(name), wanted, "{name}");
        }
        assert_eq!(ServerNames::read(&[FilterChain::default()]), Some(ServerNames::default()));
        let unnamed = message!(FilterChain { filter_chain_match: Some(FilterChainMatch::default()) });
        assert_eq!(ServerNames::read(&[unnamed]), None);
    }
}
