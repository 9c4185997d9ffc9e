//! An error of the REST API in the form of RFC 9457, as agents write it and weft's own clients read it.

use serde::{Deserialize, Serialize};

use crate::ErrorCode;
use crate::acl::{AccessLevel, Permission};

/// An error, for clients that accept `application/problem+json` (RFC 9457).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// The code as a URI.
    #[serde(rename = "type")]
    pub type_uri: String,
    /// What all errors with this code have in common.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// The message, for people.
    pub detail: String,
    /// The stable name of the error, for programs. Later versions may add codes.
    pub code: String,
    /// The field, parameter or header that is wrong, such as `Sources[0].Action`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// What to do about the error.
    pub fix: String,
    /// The permission that the token lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permission: Option<MissingPermission>,
    /// Each fault of a document, or each failed operation of a transaction.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<ProblemCause>,
    /// The status that clients get which do not accept problems.
    pub plain_status: u16,
}

/// A fault of a document, or a failed operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ProblemCause {
    /// The message, for people.
    pub detail: String,
    /// The stable name of the error.
    pub code: String,
    /// The field that is wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// The position of the operation in its transaction, from 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<usize>,
}

/// A permission that a token lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MissingPermission {
    /// The resource of an ACL rule, such as `key`.
    pub resource: String,
    /// The level of access, such as `write`.
    pub access: String,
    /// The name of the object, if the permission is for one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The whole permission, for people.
    pub description: String,
}

impl Problem {
    pub const CONTENT_TYPE: &str = "application/problem+json";

    /// The `Accept` header of a client that wants problems, and any other response as it is.
    pub const ACCEPT: &str = "*/*, application/problem+json";

    /// Reads an error response. `None` if it is plain, as those of older agents are.
    #[must_use]
    pub fn of_response(content_type: Option<&[u8]>, body: &[u8]) -> Option<Self> {
        if !content_type?.starts_with(Self::CONTENT_TYPE.as_bytes()) {
            return None;
        }
        weft_codec::json::from_slice(body).ok()
    }
}

impl ProblemCause {
    #[must_use]
    pub fn has(&self, code: ErrorCode) -> bool {
        self.code == code.name()
    }
}

impl From<&Permission> for MissingPermission {
    fn from(permission: &Permission) -> Self {
        let missing = |resource: &str, access: &AccessLevel, name: Option<&String>| Self {
            resource: resource.to_owned(),
            access: access.as_str().to_owned(),
            name: name.cloned(),
            description: permission.to_string(),
        };

        match permission {
            Permission::Global(resource, access) => missing(resource.as_str(), access, None),
            Permission::Named(resource, name, access) => missing(resource.as_str(), access, Some(name)),
            Permission::Prefix(resource, _, access) | Permission::Any(resource, access) => {
                missing(resource.as_str(), access, None)
            }
            Permission::LiteralService(name, access) => missing("service", access, Some(name)),
            Permission::AllServices(access) => missing("service", access, None),
            Permission::Intention(name, access) => missing("intention", access, Some(name)),
            Permission::Grant(name, access, _) => missing("grant", access, Some(name)),
            Permission::Snapshot => missing("acl", &AccessLevel::Write, None),
        }
    }
}
