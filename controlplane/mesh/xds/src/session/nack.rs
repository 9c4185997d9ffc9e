//! Finds the resources that the error message of a NACK names.
//!
//! Envoy writes `Error adding/updating cluster(s) NAME: reason`. The protocol has no field for the rejected resources,
//! so the message is searched for the names in the response.

use std::collections::HashSet;

use crate::set::Name;

/// The maximum size of a NACK's error message, and the maximum number of its resource names, that are kept for logs and
/// the ledger.
pub(super) const KEPT_BYTES: usize = 4 << 10;
pub(super) const KEPT_NAMES: usize = 50;

/// How many bytes of a NACK's error message are searched for resource names. Messages can quote whole configurations,
/// but the names come first.
const READ_BYTES: usize = 8 << 10;

/// Returns the resource names that occur in the error message of a NACK. A name inside a longer matching name does not
/// count (`api` in `api:127.0.0.1:80`).
pub(super) fn named_resources<'a>(message: &str, names: impl Iterator<Item = &'a Name>) -> HashSet<Name> {
    let end = message.floor_char_boundary(READ_BYTES);
    let message = &message[..end];

    let mut occurrences: Vec<(usize, &Name)> = names
        .filter(|name| !name.is_empty())
        .flat_map(|name| places(message, name).map(move |place| (place, name)))
        .collect();
    // Of the names that start at one place, the longest comes first.
    occurrences.sort_by_key(|(place, name)| (*place, std::cmp::Reverse(name.len())));

    let mut named_resources = HashSet::new();
    let mut covered_end = 0;
    for (place, name) in occurrences {
        if place >= covered_end {
            covered_end = place + name.len();
            named_resources.insert(name.clone());
        }
    }
    named_resources
}

fn places<'a>(message: &'a str, name: &'a str) -> impl Iterator<Item = usize> + 'a {
    message.match_indices(name).filter_map(|(place, _)| {
        let before = message[..place].chars().next_back();
        let after = message[place + name.len()..].chars().next();
        (!in_word(before) && !in_word(after) && after != Some('(')).then_some(place)
    })
}

fn in_word(neighbour: Option<char>) -> bool {
    neighbour.is_some_and(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(message: &str, names: &[&str]) -> Vec<String> {
        let names: Vec<Name> = names.iter().map(|name| Name::from(*name)).collect();
        let mut found: Vec<_> = named_resources(message, names.iter()).iter().map(|name| name.to_string()).collect();
        found.sort();
        found
    }

    #[test]
    fn finds_names_in_messages_of_envoy() {
        let message = "Error adding/updating listener(s) api:127.0.0.1:80: bad port\nweb: bad too";
        assert_eq!(named(message, &["api:127.0.0.1:80", "web", "db"]), ["api:127.0.0.1:80", "web"]);
    }

    #[test]
    fn a_name_inside_a_longer_one_is_not_named() {
        let message = "Error adding/updating listener(s) api:127.0.0.1:80: bad port";
        assert_eq!(named(message, &["api", "api:127.0.0.1:80", "listener", "dating"]), ["api:127.0.0.1:80"]);
        assert!(named("my-api refused", &["api"]).is_empty());
    }

    #[test]
    fn a_message_without_names_names_no_resource() {
        assert!(named("constraint failed", &["a", "b"]).is_empty());
    }
}
