//! Converts HTTP responses to the outcomes of operations.
//!
//! A write is `ok` only with a complete, valid response, and `fail` only if it certainly never reached the log.
//! Everything else is indeterminate. Reads have no effect, so every failed read is `fail`.

use serde_json::Value;

use super::session::{ReplyResult, Session};
use crate::client::{Failure, Reply};
use crate::history::{Meta, OpResult, Pending};

/// The parsed result of a client's request.
#[derive(Clone, Debug, PartialEq)]
pub enum Completion<T> {
    Ok(T, Meta),
    /// The request never took effect.
    Fail(String),
    /// The request may have taken effect.
    Info(String),
    /// The response has an unknown status or format.
    Unexpected(String),
}

impl<T> Completion<T> {
    /// Converts the value if the request was successful.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Completion<U> {
        match self {
            Self::Ok(value, meta) => Completion::Ok(change(value), meta),
            Self::Fail(why) => Completion::Fail(why),
            Self::Info(why) => Completion::Info(why),
            Self::Unexpected(what) => Completion::Unexpected(what),
        }
    }

    /// Parses the value further if the request was successful. If that fails, the response is unexpected.
    pub fn and_then<U>(self, understand: impl FnOnce(T) -> Result<U, String>) -> Completion<U> {
        match self {
            Self::Ok(value, meta) => {
                understand(value).map_or_else(Completion::Unexpected, |value| Completion::Ok(value, meta))
            }
            Self::Fail(why) => Completion::Fail(why),
            Self::Info(why) => Completion::Info(why),
            Self::Unexpected(what) => Completion::Unexpected(what),
        }
    }

    /// For reads, which have no effect: turns an indeterminate result into a failure.
    #[must_use]
    pub fn for_read(self) -> Self {
        match self {
            Self::Info(why) => Self::Fail(why),
            Self::Ok(..) | Self::Fail(_) | Self::Unexpected(_) => self,
        }
    }

    /// The value of a successful request.
    pub fn ok(&self) -> Option<&T> {
        match self {
            Self::Ok(value, _) => Some(value),
            Self::Fail(_) | Self::Info(_) | Self::Unexpected(_) => None,
        }
    }
}

impl<T: Clone> Completion<T> {
    /// Records the end of the operation. Returns the value if the request was successful.
    pub fn end(self, session: &mut Session, pending: Pending, show: impl FnOnce(&T) -> Value) -> Option<T> {
        match self {
            Self::Ok(value, meta) => {
                session.end(pending, OpResult::Ok(show(&value)), meta);
                Some(value)
            }
            Self::Fail(why) => {
                session.end(pending, OpResult::Fail(why), Meta::default());
                None
            }
            Self::Info(why) => {
                session.end(pending, OpResult::Info(why), Meta::default());
                None
            }
            Self::Unexpected(what) => {
                session.unexpected(pending, &what);
                None
            }
        }
    }
}

/// Interprets a response of Consul's HTTP API. `understand` parses responses with status 200 and with the statuses in
/// `also`.
pub fn consul<T>(
    response: ReplyResult,
    also: &[u16],
    understand: impl FnOnce(&Reply) -> Result<T, String>,
) -> Completion<T> {
    let reply = match response {
        Ok(reply) => reply,
        Err(Failure::NotSent(why)) => return Completion::Fail(why),
        Err(Failure::Unknown(why)) => return Completion::Info(why),
    };
    if reply.status == 200 || also.contains(&reply.status) {
        let meta = meta(&reply);
        return match understand(&reply) {
            Ok(value) => Completion::Ok(value, meta),
            Err(what) => Completion::Unexpected(format!("{} {what}: {}", reply.status, text(&reply))),
        };
    }
    let why = format!("{} {}", reply.status, text(&reply));
    match reply.status {
        // The request was refused before it was proposed to raft.
        429 => Completion::Fail(why),
        500 if text(&reply).trim() == "No cluster leader" => Completion::Fail(why),
        500..=599 => Completion::Info(why),
        _ => Completion::Unexpected(why),
    }
}

/// The raft term and the index in the headers of a response.
#[must_use]
pub fn meta(reply: &Reply) -> Meta {
    Meta { term: header(reply, "x-weft-term"), log_index: header(reply, "x-consul-index") }
}

/// The number in a header of a response; `None`: the header is missing or contains no number.
#[must_use]
pub fn header(reply: &Reply, name: &str) -> Option<u64> {
    reply.headers.get(name)?.to_str().ok()?.parse().ok()
}

/// The first 300 characters of a response's body, for messages.
#[must_use]
pub fn text(reply: &Reply) -> String {
    String::from_utf8_lossy(&reply.body).chars().take(300).collect()
}

/// Parses the body of a response as JSON.
///
/// # Errors
/// When the body is not JSON.
pub fn json(reply: &Reply) -> Result<Value, String> {
    serde_json::from_slice(&reply.body).map_err(|error| format!("the body is not JSON ({error})"))
}

/// Parses the body of a response as `true` or `false`.
///
/// # Errors
/// When the body is something else.
pub fn boolean(reply: &Reply) -> Result<bool, String> {
    json(reply)?.as_bool().ok_or_else(|| "the body is neither true nor false".to_owned())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::HeaderMap;

    use super::*;

    fn reply(status: u16, body: &'static str) -> ReplyResult {
        Ok(Reply { status, headers: HeaderMap::new(), body: Bytes::from_static(body.as_bytes()) })
    }

    #[test]
    fn only_requests_that_never_took_effect_are_failures() {
        assert!(matches!(consul(Err(Failure::NotSent("refused".to_owned())), &[], boolean), Completion::Fail(_)));
        assert!(matches!(consul(Err(Failure::Unknown("timeout".to_owned())), &[], boolean), Completion::Info(_)));
        assert!(matches!(consul(reply(500, "No cluster leader"), &[], boolean), Completion::Fail(_)));
        assert!(matches!(
            consul(reply(500, "leadership lost while committing log"), &[], boolean),
            Completion::Info(_)
        ));
        assert!(matches!(consul(reply(503, "busy"), &[], boolean), Completion::Info(_)));
    }

    #[test]
    fn an_unknown_format_is_neither_ok_nor_fail() {
        assert!(matches!(consul(reply(200, "true"), &[], boolean), Completion::Ok(true, _)));
        assert!(matches!(consul(reply(200, "tru"), &[], boolean), Completion::Unexpected(_)));
        assert!(matches!(consul(reply(418, "teapot"), &[], boolean), Completion::Unexpected(_)));
    }
}
