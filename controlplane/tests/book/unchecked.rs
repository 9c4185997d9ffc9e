//! Refuses commands whose failure `set -e` ignores, because such a check of the manual could never fail.

/// Why the failure of a line of shell would go unnoticed.
pub(crate) fn fault(line: &str) -> Option<&'static str> {
    let line = without_quotes(line);
    for command in line.split(';') {
        let words = command.split_whitespace().take_while(|word| !word.starts_with('#'));
        let words = Vec::from_iter(words.skip_while(|word| ["then", "else", "do", "{"].contains(word)));
        let Some(first) = words.first() else { continue };

        let is_condition = ["if", "elif", "while", "until"].contains(first)
            || words.contains(&"||")
            || words.windows(2).any(|pair| pair[0] == "&&" && ["exit", "continue", "return"].contains(&pair[1]));
        if is_condition {
            continue;
        }
        if *first == "!" {
            return Some("set -e ignores a command that is negated with !: write `COMMAND # exit code 1`");
        }
        if words.contains(&"&&") {
            return Some("set -e ignores a failure before &&: write one command on each line");
        }
    }
    None
}

fn without_quotes(line: &str) -> String {
    let mut open = None;
    let mut plain = String::new();
    for letter in line.chars() {
        if open == Some(letter) {
            open = None;
        } else if open.is_none() && matches!(letter, '\'' | '"') {
            open = Some(letter);
        } else if open.is_none() {
            plain.push(letter);
        }
    }
    plain
}

#[test]
fn a_check_that_cannot_fail_is_refused() {
    for line in [
        "! weft proxies | grep x",
        "true; ! grep x",
        "for a in b; do ! grep x; done",
        "grep x && grep y",
        "for a in b; do grep x && break; done",
    ] {
        assert!(crate::markdown::blocks(&format!("<!-- sh\n{line}\n-->\n")).is_err(), "{line}");
    }
    for line in
        ["if ! grep x; then exit 1; fi", "grep x && exit 1", "! grep x || exit 1", "echo '; ! a && b'", "[ ! -e x ]"]
    {
        assert_eq!(fault(line), None, "{line}");
    }
}
