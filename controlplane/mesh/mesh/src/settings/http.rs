//! HTTP settings of public listeners: request normalization before authorization, and the header with the caller's
//! identity.

use weft_model::config_entry::Mesh;
use weft_model::config_entry::{EscapedSlashesAction, UnderscoresAction};
use weft_names::path::{EscapedSlashes, PathRules};

/// HTTP settings of public listeners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpRules {
    /// Whether proxies resolve dot segments and decode unreserved characters in paths. If the operator disables this,
    /// authorization uses paths as they are.
    pub normalize_path: bool,
    /// Whether permissions with a path deny ambiguous paths.
    pub guard_paths: bool,
    /// Whether proxies merge adjacent slashes in paths. True by default; if the `mesh` entry has a
    /// `RequestNormalization` block, its value applies.
    pub merge_slashes: bool,
    pub escaped_slashes: EscapedSlashes,
    /// The handling of requests with underscores in header names. `None`: these requests are rejected if
    /// `Authorization::refuse_underscores` is set, else allowed.
    pub underscores: Option<Underscores>,
    /// Whether proxies drop the `x-forwarded-client-cert` header instead of writing the caller's identity into it.
    pub drop_client_cert_header: bool,
    /// Whether that header also contains the caller's certificate and its chain.
    pub forward_certificate: bool,
}

impl Default for HttpRules {
    fn default() -> Self {
        Self {
            normalize_path: true,
            guard_paths: true,
            merge_slashes: true,
            escaped_slashes: EscapedSlashes::Keep,
            underscores: None,
            drop_client_cert_header: false,
            forward_certificate: false,
        }
    }
}

/// The handling of requests with underscores in header names, which many applications treat like hyphens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Underscores {
    Allow,
    Reject,
    Drop,
}

impl HttpRules {
    pub const fn of_paths(self) -> PathRules {
        PathRules {
            normalizes: self.normalize_path,
            merges_slashes: self.merge_slashes,
            escaped_slashes: self.escaped_slashes,
        }
    }

    /// Reads the HTTP settings of public listeners from the `mesh` entry.
    #[must_use]
    pub fn read(mesh: &Mesh) -> Self {
        let drop_client_cert_header = mesh.http.as_ref().is_some_and(|http| http.sanitize_x_forwarded_client_cert);
        let of_consul = Self {
            guard_paths: false,
            merge_slashes: false,
            underscores: Some(Underscores::Allow),
            forward_certificate: true,
            ..Self::default()
        };
        let defaults =
            Self { drop_client_cert_header, ..if mesh.consul_defaults { of_consul } else { Self::default() } };

        // The entry's `RequestNormalization` block overrides these defaults.
        let Some(normalization) = mesh.request_normalization() else { return defaults };
        Self {
            normalize_path: !normalization.insecure_disable_path_normalization,
            guard_paths: defaults.guard_paths && !normalization.insecure_disable_path_normalization,
            merge_slashes: normalization.merge_slashes,
            escaped_slashes: match normalization.path_with_escaped_slashes_action {
                EscapedSlashesAction::RejectRequest => EscapedSlashes::Reject,
                EscapedSlashesAction::UnescapeAndRedirect => EscapedSlashes::Redirect,
                EscapedSlashesAction::UnescapeAndForward => EscapedSlashes::Forward,
                EscapedSlashesAction::KeepUnchanged
                | EscapedSlashesAction::ImplementationDefault
                | EscapedSlashesAction::Unset
                | EscapedSlashesAction::Unknown(_) => EscapedSlashes::Keep,
            },
            underscores: match normalization.headers_with_underscores_action {
                UnderscoresAction::Allow => Some(Underscores::Allow),
                UnderscoresAction::RejectRequest => Some(Underscores::Reject),
                UnderscoresAction::DropHeader => Some(Underscores::Drop),
                UnderscoresAction::Unset | UnderscoresAction::Unknown(_) => defaults.underscores,
            },
            ..defaults
        }
    }
}
