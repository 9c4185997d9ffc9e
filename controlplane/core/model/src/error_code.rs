//! The codes of the errors on which programs act. The API sends them in the header `X-Weft-Error`.
//!
//! Replies of the log, results of transactions and older agents have only a text. So each code has a phrase, which messages
//! contain by formatting the code, and [`ErrorCode::of`] is the one function that reads it back. Consul's clients and released
//! versions match the phrases too, so they must keep their bytes.

use std::fmt;

macro_rules! codes {
    ($($code:ident $name:literal $phrase:literal,)*) => {
        /// Why a request has failed.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ErrorCode { $($code,)* }

        /// The name and the phrase of each code, in the order of the variants.
        const CODES: &[(ErrorCode, &str, &str)] = &[$((ErrorCode::$code, $name, $phrase),)*];
    };
}

codes! {
    NoLeader "no-leader" "No cluster leader",
    TimedOut "timed-out" "timed out",
    DiskFull "disk-full" "the disk of this agent is full",
    TooEarly "feature-level" "feature level",
    Unsupported "unsupported" "does not support",
    AclDisabled "acl-disabled" "ACL support disabled",
    AclNotFound "acl-not-found" "ACL not found",
    Denied "permission-denied" "Permission denied",
    Bootstrapped "acl-bootstrapped" "Permission denied: ACL bootstrap no longer allowed",
    UnknownTemplate "unknown-templated-policy" "no such ACL templated policy",
    UnknownPath "unknown-path" "Invalid URL path",
    UnknownKind "unknown-kind" "invalid config entry kind",
    UnknownService "unknown-service" "unknown service ID",
    MissingService "missing-service" "Missing service registration",
    NotFound "not-found" "not found",
    InvalidUuid "invalid-uuid" "UUID must be 36 characters",
    DuplicateIntention "duplicate-intention" "duplicate intention found",
    StaleIndex "stale-index" "index is stale",
    ChangedAgain "changed-again" "was changed again in revision",
}

impl ErrorCode {
    pub const HEADER: &str = "x-weft-error";

    /// The value of the header.
    #[must_use]
    pub fn name(self) -> &'static str {
        CODES[self as usize].1
    }

    /// The code whose phrase comes first in a message, in any case. Quoted values are users' text, and do not count;
    /// nor does the operating system's refusal of a file.
    #[must_use]
    pub fn of(message: &str) -> Option<Self> {
        let without_escapes = message.replace("\\\\", "").replace("\\\"", "");
        let text = without_escapes.replace("denied (os error", "").to_ascii_lowercase();

        let mut unquoted_parts = text.split('"').step_by(2);
        unquoted_parts.find_map(|part| {
            // Of the phrases that start at the same position, the longest wins.
            let matches = CODES.iter().filter_map(|(code, _, phrase)| {
                let start = part.find(&phrase.to_ascii_lowercase())?;
                let rank = (start, std::cmp::Reverse(phrase.len()));
                Some((rank, *code))
            });
            matches.min_by_key(|(rank, _)| *rank).map(|(_, code)| code)
        })
    }

    /// The code of a response with this value of [`Self::HEADER`] and this text.
    #[must_use]
    pub fn of_response(header: Option<&[u8]>, text: &str) -> Option<Self> {
        let Some(header) = header else { return Self::of(text) };
        CODES.iter().find(|(_, name, _)| name.as_bytes() == header).map(|(code, ..)| *code)
    }
}

/// Writes the phrase.
impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(CODES[*self as usize].2)
    }
}

impl From<ErrorCode> for String {
    fn from(code: ErrorCode) -> Self {
        code.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_code_is_read_from_its_message_and_its_header_and_is_in_the_manual() {
        let manual = include_str!("../../../../docs/book/reference/consul-programs.md");
        for (code, name, phrase) in CODES {
            assert_eq!(ErrorCode::of(&format!("rpc error: {code}: x")), Some(*code));
            assert_eq!(ErrorCode::of_response(Some(name.as_bytes()), "another text"), Some(*code));
            assert!(manual.contains(&format!("| `{name}` | {phrase} |")), "{name}");
        }
        assert_eq!(ErrorCode::of_response(Some(b"of-a-later-version"), "ACL not found"), None);
    }

    #[test]
    fn the_text_of_users_chooses_no_code() {
        for key in ["ACL not found", "a\" ACL not found \"", "\\"] {
            let message = format!("failed to set key {key:?}, index is stale");
            assert_eq!(ErrorCode::of(&message), Some(ErrorCode::StaleIndex), "{message}");
        }
        assert_eq!(ErrorCode::of("cannot write: Permission denied (os error 13)"), None);
        assert_eq!(ErrorCode::of("invalid config entry kind: No cluster leader"), Some(ErrorCode::UnknownKind));
    }
}
