//! Notices: warnings about a write, for example about settings that have no effect. The body of the
//! response stays Consul's; notices are sent in headers that Consul's clients ignore.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::iter::once;

use parking_lot::Mutex;
use weft_mesh::Notice;

use crate::answer::Answer;

/// The largest number of notice headers: some clients reject responses with about a hundred headers.
const LINES_MAX: usize = 16;
const LINE_MAX: usize = 400;

/// The warnings about one API request, for example about settings without effect.
#[derive(Debug, Default)]
pub(crate) struct Notices(Mutex<Vec<Notice>>);

impl Notices {
    pub(crate) fn extend(&self, notices: impl IntoIterator<Item = Notice>) {
        self.0.lock().extend(notices);
    }

    pub(crate) fn note(&self, notice: Notice) {
        self.0.lock().push(notice);
    }

    /// Adds the notices to the response as headers.
    pub(crate) fn add_headers(&self, answer: Answer) -> Answer {
        lines(&self.0.lock()).iter().fold(answer, |answer, line| answer.notice(line))
    }
}

fn lines(notices: &[Notice]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let all = notices.iter().map(|notice| visible(&notice.to_string()));
    let mut lines: Vec<String> = all.filter(|line| seen.insert(line.clone())).collect();
    let more = lines.len().saturating_sub(LINES_MAX);
    if more > 0 {
        // The last notice header gives the number of notices that are not shown.
        lines.truncate(LINES_MAX - 1);
        lines.extend(once(format!("{} more notices are not shown", more + 1)));
    }
    lines
}

/// Escapes characters other than printable ASCII as `\u{e9}` and truncates long texts.
fn visible(text: &str) -> String {
    let mut line = String::new();
    for char in text.chars() {
        if line.len() >= LINE_MAX {
            line.push_str("...");
            break;
        }
        // Writing to a string cannot fail.
        let _ = match char {
            ' '..='~' => write!(line, "{char}"),
            other => write!(line, "{}", other.escape_unicode()),
        };
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_are_limited_in_number_length_and_characters() {
        let odd = Notice::new("upstream caf\u{e9}", "line\nbreak".repeat(100));
        let shown = lines(&[odd.clone(), odd]);
        assert_eq!(shown.len(), 1);
        assert!(shown[0].starts_with("upstream caf\\u{e9}: line\\u{a}break") && shown[0].ends_with("..."));
        assert!(shown[0].len() < LINE_MAX + 16 && shown[0].bytes().all(|byte| (b' '..=b'~').contains(&byte)));
        let many: Vec<_> = (0..40).map(|number| Notice::new(format!("upstream {number}"), "why")).collect();
        let shown = lines(&many);
        assert_eq!((shown.len(), shown[15].as_str()), (16, "25 more notices are not shown"));
    }
}
