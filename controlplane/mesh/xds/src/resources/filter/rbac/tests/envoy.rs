//! Evaluates RBAC rules as Envoy's documentation describes, and fails on the empty lists that Envoy rejects.

use weft_mesh::text::Text;
use weft_proto::envoy::matcher::StringMatcher;

use super::*;

#[derive(Debug, Default)]
pub(super) struct Call {
    /// The URIs and the subject of the certificate.
    pub(super) names: Vec<String>,
    pub(super) path: &'static str,
    /// The address of the TCP connection.
    pub(super) direct: &'static str,
    /// The address in the PROXY protocol.
    pub(super) source: &'static str,
    /// The address in `x-forwarded-for`.
    pub(super) forwarded: &'static str,
}

impl Call {
    pub(super) fn passes(&self, rules: &Rbac) -> bool {
        let mut is_listed = false;
        for policy in rules.policies.values() {
            let is_caller = self.is_each(&policy.principals).contains(&true);
            let is_request = self.meets_each(&policy.permissions).contains(&true);
            is_listed |= is_caller && is_request;
        }
        is_listed == (rules.action() == Action::Allow)
    }

    fn is_each(&self, principals: &[Principal]) -> Vec<bool> {
        assert!(!principals.is_empty());
        principals.iter().map(|principal| self.is(principal)).collect()
    }

    #[allow(deprecated)]
    pub(super) fn is(&self, principal: &Principal) -> bool {
        use principal::Identifier;
        match &principal.identifier {
            Some(Identifier::Any(true)) => true,
            Some(Identifier::AndIds(set)) => !self.is_each(&set.ids).contains(&false),
            Some(Identifier::OrIds(set)) => self.is_each(&set.ids).contains(&true),
            Some(Identifier::NotId(other)) => !self.is(other),
            Some(Identifier::Authenticated(wanted)) => {
                self.names.iter().any(|name| text_matches(wanted.principal_name.as_ref().unwrap(), name))
            }
            Some(Identifier::DirectRemoteIp(range)) => contains(range, self.direct),
            Some(Identifier::SourceIp(range)) => contains(range, self.source),
            Some(Identifier::RemoteIp(range)) => contains(range, self.forwarded),
            Some(Identifier::Header(HeaderMatcher {
                name,
                header_match_specifier: Some(HeaderMatchSpecifier::StringMatch(text)),
                ..
            })) => name == "x-forwarded-for" && text_matches(text, self.forwarded),
            Some(_) | None => panic!("unexpected {principal:?}"),
        }
    }

    fn meets_each(&self, permissions: &[Permission]) -> Vec<bool> {
        assert!(!permissions.is_empty());
        permissions.iter().map(|permission| self.meets(permission)).collect()
    }

    fn meets(&self, permission: &Permission) -> bool {
        use permission::Rule;
        match &permission.rule {
            Some(Rule::Any(true)) => true,
            Some(Rule::AndRules(set)) => !self.meets_each(&set.rules).contains(&false),
            Some(Rule::OrRules(set)) => self.meets_each(&set.rules).contains(&true),
            Some(Rule::NotRule(other)) => !self.meets(other),
            Some(Rule::UrlPath(PathMatcher { rule: Some(path_matcher::Rule::Path(text)), .. })) => {
                text_matches(text, self.path)
            }
            Some(_) | None => panic!("unexpected {permission:?}"),
        }
    }
}

fn text_matches(matcher: &StringMatcher, text: &str) -> bool {
    match &matcher.match_pattern {
        Some(TextPattern::Exact(wanted)) => text == wanted,
        Some(TextPattern::Prefix(wanted)) => text.starts_with(wanted),
        Some(TextPattern::Contains(wanted)) => text.contains(wanted),
        Some(TextPattern::SafeRegex(wanted)) => Text::regex(&wanted.regex).matches(text.as_bytes()),
        Some(_) | None => panic!("unexpected {matcher:?}"),
    }
}

fn contains(range: &CidrRange, address: &str) -> bool {
    let bits = range.prefix_len.as_ref().unwrap().value;
    let network: ipnet::IpNet = format!("{}/{bits}", range.address_prefix).parse().unwrap();
    network.contains(&address.parse::<std::net::IpAddr>().unwrap())
}
