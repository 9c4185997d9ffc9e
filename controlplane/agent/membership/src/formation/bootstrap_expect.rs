//! Warns at start about values of `bootstrap_expect` that are valid but probably unintended.

/// A warning if `bootstrap_expect` has a value that is probably unintended.
pub(super) fn warning(expect: u32, has_addresses: bool) -> Option<String> {
    match expect {
        0 if has_addresses => None,
        0 => Some(
            "this server does not bootstrap a cluster and has no server to join: run `weft join`, or start it with \
             --retry-join"
                .to_owned(),
        ),
        2 => Some("bootstrap_expect = 2: two servers do not survive the loss of one; use 3".to_owned()),
        even if even % 2 == 0 => Some(format!(
            "bootstrap_expect = {even}: {even} servers survive as many losses as {} servers; use {}",
            even - 1,
            even + 1
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_numbers_cause_no_warning() {
        for expect in [1, 3, 5, 7, 9] {
            assert_eq!(warning(expect, true), None);
        }
        for (expect, expected) in [
            (0, "has no server to join"),
            (2, "do not survive the loss of one; use 3"),
            (4, "as many losses as 3 servers; use 5"),
        ] {
            assert!(warning(expect, false).is_some_and(|said| said.contains(expected)), "{expect}");
        }
        assert_eq!(warning(0, true), None);
    }
}
