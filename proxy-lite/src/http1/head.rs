//! The text of HTTP/1.1 heads that this proxy has written: reads and changes their headers. Each head ends with an empty
//! line.

use crate::access_log::HeaderValues;

/// The head of a request or a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head<'a>(pub(crate) &'a [u8]);

impl<'a> Head<'a> {
    /// The path of a request with its query.
    pub(crate) fn path(self) -> &'a [u8] {
        self.first_line().split(|byte| *byte == b' ').nth(1).unwrap_or_default()
    }

    /// The value of the first header with this name, or of a part of a request such as `:method`.
    pub(crate) fn header(self, name: &str) -> Option<&'a [u8]> {
        match name {
            ":method" => self.first_line().split(|byte| *byte == b' ').next(),
            ":path" => Some(self.path()),
            ":authority" => value(self.0, "host"),
            ":scheme" => value(self.0, "x-forwarded-proto"),
            name => value(self.0, name),
        }
    }

    fn first_line(self) -> &'a [u8] {
        self.0.split(|byte| *byte == b'\r').next().unwrap_or_default()
    }
}

impl HeaderValues for Head<'_> {
    fn get(&self, name: &str) -> Option<&[u8]> {
        self.header(name)
    }
}

/// The value of a header in the lines of an HTTP head.
pub(crate) fn value<'a>(lines: &'a [u8], name: &str) -> Option<&'a [u8]> {
    lines.split(|byte| *byte == b'\n').find_map(|line| value_of(line, name))
}

fn value_of<'a>(line: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let (known, value) = line.split_at_checked(name.len())?;
    known.eq_ignore_ascii_case(name.as_bytes()).then(|| value.strip_prefix(b":"))?.map(<[u8]>::trim_ascii)
}

/// Adds a header to a head.
pub(crate) fn add(head: &mut Vec<u8>, name: &str, value: &[u8]) {
    head.truncate(head.strip_suffix(b"\r\n").map_or(head.len(), <[u8]>::len));
    for part in [name.as_bytes(), b": ", value, b"\r\n\r\n"] {
        head.extend_from_slice(part);
    }
}

/// Replaces all headers with this name by one.
pub(crate) fn set(head: &mut Vec<u8>, name: &str, value: &[u8]) {
    remove(head, name);
    add(head, name, value);
}

pub(crate) fn remove(head: &mut Vec<u8>, name: &str) {
    if value(head, name).is_some() {
        let lines = head.split_inclusive(|byte| *byte == b'\n');
        *head = lines.filter(|line| value_of(line, name).is_none()).flatten().copied().collect();
    }
}

/// Replaces the path of a request.
pub(crate) fn set_path(head: &mut Vec<u8>, path: &[u8]) {
    let begin = head.iter().position(|byte| *byte == b' ').map_or(0, |space| space + 1);
    let end = begin + Head(head).path().len();
    head.splice(begin..end, path.iter().copied());
}
