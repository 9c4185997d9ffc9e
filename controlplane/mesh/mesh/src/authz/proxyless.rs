//! The intentions that a gRPC server enforces itself. It refuses each call that depends on a condition that it cannot
//! evaluate.

use std::collections::BTreeSet;

use weft_model::ServiceName;
use weft_model::intention::Action;

use super::{Authorization, Expr};
use crate::Notice;

/// Whether all gRPC libraries show this header to their matchers as the caller has sent it (gRFC A28 and A41).
pub(crate) fn is_grpc_metadata(name: &str) -> bool {
    let is_reserved = name.starts_with(':') || name.starts_with("grpc-") || matches!(name, "te" | "content-type");
    !is_reserved && !name.ends_with("-bin")
}

/// grpc-java takes a header with other characters in its name as absent.
fn is_metadata_key(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
}

impl Authorization {
    /// The rules for a gRPC server of `service`. They allow no call that these rules refuse.
    #[must_use]
    pub fn for_grpc(&self, service: &ServiceName) -> Self {
        // The server trusts no roots of peers, and reports no calls.
        let mut adapted = Self {
            peer_domains: Vec::new(),
            audit: None,
            trial: None,
            revoked: crate::revoked::Revoked::default(),
            ..self.clone()
        };

        // A condition that gRPC cannot check counts as true in rules that deny, and as false in those that allow.
        let mut unsupported = BTreeSet::new();
        for rule in adapted.layer7.iter_mut().flat_map(|policy| &mut policy.rules) {
            *rule = rule.for_grpc(self.listed == Action::Deny, &mut unsupported);
        }
        for grant in &mut adapted.grants {
            grant.condition = grant.condition.for_grpc(false, &mut unsupported);
        }
        if !self.peer_domains.is_empty() {
            unsupported.insert("the certificates of cluster peers".to_owned());
        }

        for what in &unsupported {
            let reason =
                format!("gRPC without a sidecar cannot check {what}; the calls that need the check are refused");
            adapted.notices.push(Notice::new(format!("intentions of {service}"), reason));
        }
        adapted
    }
}

impl Expr {
    /// This condition, with the value `if_unknown` where it depends on what gRPC cannot evaluate. `unknown` gets these parts.
    pub(crate) fn for_grpc(&self, if_unknown: bool, unknown: &mut BTreeSet<String>) -> Self {
        let mut each = |parts: &[Self]| parts.iter().map(|part| part.for_grpc(if_unknown, unknown)).collect();
        let what = match self {
            Self::All(parts) => return Self::all(each(parts)),
            Self::Any(parts) => return Self::any(each(parts)),
            Self::Not(part) => return part.for_grpc(!if_unknown, unknown).not(),
            Self::Header { name, text } if name == ":method" => return Self::Always(text.matches(b"POST")),
            Self::Header { name, .. } | Self::HeaderPresent(name)
                if !(is_grpc_metadata(name) && is_metadata_key(name)) && name != ":authority" =>
            {
                format!("the header {name}")
            }
            Self::Token { .. } => "JWTs".to_owned(),
            Self::Always(_) | Self::Path(_) | Self::Header { .. } | Self::HeaderPresent(_) => return self.clone(),
        };
        unknown.insert(what);
        Self::Always(if_unknown)
    }
}
