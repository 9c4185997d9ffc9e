//! Spelling hints for errors ("did you mean …?").

use strsim::osa_distance;

/// Names with more bytes than this get no spelling hint. This limits the time of the comparison, because clients can
/// send names of any length.
const LENGTH_MAX: usize = 64;

/// The name in `known` that is most similar to `written`. `None` if none is similar enough.
#[must_use]
pub fn spelling_hint<'a>(written: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if written.len() > LENGTH_MAX {
        return None;
    }
    let farthest = (written.len() / 3).max(2);
    let length = written.chars().count();
    let known = known.filter(|name| name.chars().count().abs_diff(length) <= farthest);
    let near = known.map(|name| (osa_distance(written, name), name)).min();
    // More than half of a name's letters must match for a spelling hint, so that short names do not match everything.
    near.filter(|(far, _)| *far <= farthest && far * 2 < length).map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_keys_get_a_hint_and_unrelated_ones_none() {
        let known = || ["id", "name", "node_name", "data_dir", "datacenter"].into_iter();
        assert_eq!(spelling_hint("nodename", known()), Some("node_name"));
        assert_eq!(spelling_hint("datadir", known()), Some("data_dir"));
        assert_eq!(spelling_hint("nmae", known()), Some("name"));
        assert_eq!(spelling_hint("zzzzzzzz", known()), None);
        assert_eq!(["xy", "bad"].map(|word| spelling_hint(word, known())), [None, None]);
        assert_eq!(["kitten", "ab", "a"].map(|word| osa_distance(word, "sitting")), [3, 7, 7]);
        assert_eq!(osa_distance("nmae", "name"), 1);
    }
}
