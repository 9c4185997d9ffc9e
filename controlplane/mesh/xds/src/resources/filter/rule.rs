//! The filter that names the rule which denies a request, for the reply and the access logs. It is a
//! second RBAC filter with shadow rules only: the filter that decides replies before its own shadow rules are recorded.

use weft_mesh::authz::{Authorization, DEFAULT_RULE, Denial, Expr};
use weft_mesh::plan::ListenerForm;
use weft_proto::envoy::core::header_value_option::HeaderAppendAction;
use weft_proto::envoy::core::{HeaderValue, HeaderValueOption};
use weft_proto::envoy::filter::http::rbac::{Rbac as Filter, RbacPerRoute};
use weft_proto::envoy::filter::network::http_connection_manager::{LocalReplyConfig, ResponseMapper};
use weft_proto::envoy::rbac::rbac::Action;
use weft_proto::envoy::rbac::{Policy, Rbac};
use weft_proto::message;
use weft_proto::{Any, any};

use super::{FilterSettings, Listener, rbac};
use crate::resources::agent_log::{self, RULE_HEADER};

pub(super) const NAME: &str = "weft.rule";

/// Keeps the filter's metadata and statistics apart from those of intentions in audit mode.
const PREFIX: &str = "rule_";

pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    match listener {
        Listener::Inbound(spec) if spec.form.reports() => Some(FilterSettings::Fixed(any(&filter(None)))),
        Listener::Inbound(_) | Listener::Outbound(_) | Listener::Exposed(_) | Listener::Edge(_) => {
            rbac::trial(listener)
        }
    }
}

/// The name of the filter and its configuration for a virtual host; `None`: only the default policy denies.
pub(in crate::resources) fn of_host(authorization: &Authorization, form: ListenerForm) -> Option<(String, Any)> {
    let policy = |Denial { name, principal, condition }: &Denial| {
        let principals = rbac::principals(std::slice::from_ref(principal), authorization.own_domains(), form);
        (name.clone(), message!(Policy { principals, permissions: vec![rbac::permission(condition)] }))
    };
    let policies = authorization.denials.iter().map(policy).collect();
    let rules = message!(Rbac { action: Action::Deny.into(), policies });
    (!rules.policies.is_empty())
        .then(|| (NAME.to_owned(), any(&message!(RbacPerRoute { rbac: Some(filter(Some(rules))) }))))
}

/// Like [`of_host`], for one rule that denies all requests.
pub(super) fn for_all(rule: &str) -> (String, Any) {
    let policies = [(rule.to_owned(), rbac::of_any_client(&Expr::Always(true)))].into();
    let rules = message!(Rbac { action: Action::Deny.into(), policies });
    (NAME.to_owned(), any(&message!(RbacPerRoute { rbac: Some(filter(Some(rules))) })))
}

pub(super) fn filter(shadow_rules: Option<Rbac>) -> Filter {
    // No counter for each rule: a name contains the revision, so every write would add a counter for good.
    message!(Filter { shadow_rules, shadow_rules_stat_prefix: PREFIX.to_owned() })
}

/// Adds the header to the replies of the filter that decides.
pub(super) fn in_replies() -> LocalReplyConfig {
    let set = |value: String| {
        message!(HeaderValueOption {
            header: Some(message!(HeaderValue { key: RULE_HEADER.to_owned(), value })),
            append_action: HeaderAppendAction::OverwriteIfExistsOrAdd.into(),
        })
    };
    let named = format!("%DYNAMIC_METADATA({}:{PREFIX}shadow_effective_policy_id)%", rbac::HTTP);
    // Envoy skips a header whose value is empty, so the first value remains if no rule has matched.
    let headers_to_add = vec![set(DEFAULT_RULE.to_owned()), set(named)];
    let mapper = message!(ResponseMapper { filter: Some(agent_log::is_denied()), headers_to_add });
    message!(LocalReplyConfig { mappers: vec![mapper] })
}
