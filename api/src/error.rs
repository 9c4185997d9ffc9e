//! Errors of the REST API: an HTTP status and a plain text. Only this module and the handlers choose HTTP statuses.

use std::fmt;

use http::StatusCode;
use weft_host::documents::catalog::Invalid;
use weft_host::{AuthorityError, ClusterError, HeartbeatError};
use weft_model::{ApplyError, Datacenter, ErrorCode, Faults};
use weft_state::ProposeError;

/// The size limit of the text of an error, which may quote the request.
const TEXT_BYTES_MAX: usize = 32 * 1024;

/// The error response to a refused or failed API request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) text: String,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into() }
    }

    pub(crate) fn code(&self) -> Option<ErrorCode> {
        ErrorCode::of(&self.text).or((self.status == StatusCode::NOT_FOUND).then_some(ErrorCode::NotFound))
    }

    /// 400: the request is malformed at the HTTP level.
    pub(crate) fn bad_request(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    /// 400: a part of the request exceeds a limit of size.
    pub(crate) fn oversized(faults: Faults) -> Self {
        Self::bad_request(faults.to_string())
    }

    /// 404: the named object does not exist.
    pub(crate) fn not_found(text: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, text)
    }

    /// 500: the request is well-formed but failed, for example in validation. Consul uses this status for everything
    /// that its servers refuse.
    pub(crate) fn failed(text: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, text)
    }

    /// 403: the caller lacks a permission.
    pub(crate) fn forbidden(text: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, text)
    }

    /// 400: the request would store data that servers below this feature level cannot read.
    pub(crate) fn too_early(what: &str, level: u32, behind: &[String]) -> Self {
        let servers = if behind.is_empty() { "the older servers".to_owned() } else { behind.join(", ") };
        Self::bad_request(format!(
            "{what}: every server must support {} {level}. Upgrade {servers} first, then try again",
            ErrorCode::TooEarly
        ))
    }

    pub(crate) fn acl_disabled() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, ErrorCode::AclDisabled)
    }

    pub(crate) fn no_leader() -> Self {
        Self::failed(ErrorCode::NoLeader)
    }

    /// The request must be answered by this other datacenter. The router forwards it, so clients never see this error.
    pub(crate) fn for_primary(primary: &Datacenter) -> Self {
        Self::new(StatusCode::MISDIRECTED_REQUEST, primary.as_str())
    }

    /// The datacenter of an [`ApiError::for_primary`].
    pub(crate) fn primary(&self) -> Option<&str> {
        (self.status == StatusCode::MISDIRECTED_REQUEST).then_some(&self.text)
    }

    pub(crate) fn no_path_to_datacenter() -> Self {
        Self::failed("No path to datacenter")
    }
}

/// Omits the middle of an error's text that is too long. The reason often follows the quoted value.
pub(crate) fn shortened(text: String) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text;
    }
    let boundary = |at: usize| (0..=at).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0);
    let from = boundary(TEXT_BYTES_MAX / 2);
    let to = boundary(text.len() - TEXT_BYTES_MAX / 4);
    format!("{} [{} bytes are omitted] {}", &text[..from], to - from, &text[to..])
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NoLeader => Self::no_leader(),
            ProposeError::Refused(ApplyError::NotFound(text)) => Self::not_found(text),
            ProposeError::TooEarly { feature, level } => Self::too_early(feature, level, &[]),
            ProposeError::Refused(ApplyError::Refused(_) | ApplyError::Stale | ApplyError::Unproven)
            | ProposeError::Unavailable(_)
            | ProposeError::TimedOut
            | ProposeError::ShuttingDown => Self::failed(error.to_string()),
        }
    }
}

impl From<HeartbeatError> for ApiError {
    fn from(error: HeartbeatError) -> Self {
        match &error {
            HeartbeatError::Unknown(_) => Self::not_found(error.to_string()),
            HeartbeatError::NotTtl(_) | HeartbeatError::Unavailable(_) => Self::failed(error.to_string()),
        }
    }
}

impl From<AuthorityError> for ApiError {
    fn from(error: AuthorityError) -> Self {
        Self::failed(error.to_string())
    }
}

impl From<ClusterError> for ApiError {
    /// A cluster operation on an unknown object fails with 500, not 404, as in Consul.
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::NoLeader => Self::no_leader(),
            ClusterError::Refused(text) | ClusterError::NotFound(text) | ClusterError::Unavailable(text) => {
                Self::failed(text)
            }
        }
    }
}

impl From<Invalid> for ApiError {
    fn from(error: Invalid) -> Self {
        match error {
            Invalid::Field(text) => Self::failed(text),
            Invalid::Oversized(faults) => Self::oversized(faults),
        }
    }
}
