//! RBAC rules, to which the control plane compiles intentions, with the semantics of Envoy's RBAC filter.
//!
//! The client of a connection stays the same, so its policies are selected once ([`Rules::of`]), and each request is
//! matched against these policies only.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use serde_json::Value;
use weft_proto::POLICY_UNTIL;
use weft_proto::envoy::core::CidrRange;
use weft_proto::envoy::matcher::metadata_matcher::path_segment::Segment;
use weft_proto::envoy::matcher::value_matcher::MatchPattern;
use weft_proto::envoy::matcher::{MetadataMatcher, ValueMatcher, list_matcher, path_matcher};
use weft_proto::envoy::rbac::SourcedMetadata;
use weft_proto::envoy::rbac::rbac::Action;
use weft_proto::envoy::rbac::{self, Rbac, permission, principal};
use weft_proto::envoy::route::HeaderMatcher;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier;

use crate::clock;
use crate::decode::Fault;
use crate::matcher::{RequestAttributes, TextMatcher, header_name};

/// The name of Envoy's RBAC filter for HTTP.
pub(crate) const RBAC: &str = "envoy.filters.http.rbac";

/// The RBAC rules of a listener or of a route configuration.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    /// Whether a policy that matches allows or denies the request.
    allows: bool,
    policies: Vec<Policy>,
    /// Whether a policy names addresses. Such rules deny every client whose addresses are not known.
    has_addresses: bool,
}

/// The addresses of a gateway's client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientAddresses {
    /// The other end of the socket.
    pub(crate) direct: IpAddr,
    /// The address in the PROXY header, or else `direct`.
    pub(crate) connection: IpAddr,
    /// The address that trusted proxies have named in `x-forwarded-for`.
    pub(crate) forwarded: Option<IpAddr>,
}

/// Which of a client's addresses a condition is about.
#[derive(Clone, Copy, Debug)]
enum AddressKind {
    Direct,
    Connection,
    Forwarded,
}

#[derive(Clone, Debug)]
struct Policy {
    name: String,
    /// The time since 1970 from which the policy matches nothing.
    end: Option<Duration>,
    callers: Vec<Caller>,
    requests: Vec<Condition>,
}

/// A condition of an RBAC policy on the identity or the address of the client.
#[derive(Clone, Debug)]
enum Caller {
    Always(bool),
    Id(TextMatcher),
    Address(AddressKind, IpNet),
    All(Vec<Caller>),
    Any(Vec<Caller>),
    Not(Box<Caller>),
}

/// A condition of an RBAC policy on a request.
#[derive(Clone, Debug)]
enum Condition {
    Always(bool),
    Path(TextMatcher),
    Header(String, TextMatcher),
    Present(String),
    /// A condition on the claim of a token at this path, whose first element names the provider.
    Claim(Vec<String>, ClaimTest),
    All(Vec<Condition>),
    Any(Vec<Condition>),
    Not(Box<Condition>),
}

/// A condition on the value of a claim.
#[derive(Clone, Debug)]
enum ClaimTest {
    Present,
    Text(TextMatcher),
    /// One of the elements of a list fulfils the condition.
    OneOf(Box<ClaimTest>),
    Any(Vec<ClaimTest>),
}

/// The RBAC decision about a client, before its requests are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Allowed,
    Denied,
    /// The client matches the RBAC policies with these indices, and each of its requests is matched against them.
    ByRequest(Vec<usize>),
}

impl Rules {
    pub(crate) fn read(wire: &Rbac) -> Result<Self, Fault> {
        let allows = match Action::try_from(wire.action) {
            Ok(Action::Allow) => true,
            Ok(Action::Deny) => false,
            Ok(_) | Err(_) => return Err("the RBAC action LOG is not supported".to_owned()),
        };
        let mut policies = wire.policies.iter().map(Policy::read).collect::<Result<Vec<_>, _>>()?;
        policies.sort_by(|left, right| left.name.cmp(&right.name));
        let has_addresses = policies.iter().flat_map(|policy| &policy.callers).any(Caller::has_addresses);
        Ok(Self { allows, policies, has_addresses })
    }

    pub(crate) const fn has_addresses(&self) -> bool {
        self.has_addresses
    }

    /// Whether the RBAC rules allow a request of a client without an identity, or with `None` its TCP connection.
    pub(crate) fn allows_client(
        &self,
        addresses: Option<ClientAddresses>,
        request: Option<&dyn RequestAttributes>,
    ) -> bool {
        let Some(addresses) = addresses else { return false };
        let matches = |policy: &Policy| {
            let has_request = match request {
                Some(request) => policy.requests.iter().any(|condition| condition.holds(request)),
                None => !self.allows || policy.has_all_requests(),
            };
            has_request && !policy.has_ended() && policy.callers.iter().any(|caller| caller.is("", Some(&addresses)))
        };
        self.policies.iter().any(matches) == self.allows
    }

    /// The RBAC decision about the client with this SPIFFE id.
    pub(crate) fn of(&self, caller: &str) -> Verdict {
        if self.has_addresses {
            return Verdict::Denied;
        }

        let mut by_request = Vec::new();
        for (index, policy) in self.policies.iter().enumerate() {
            if !policy.applies_to(caller) {
                continue;
            }
            if policy.end.is_none() && policy.has_all_requests() {
                return if self.allows { Verdict::Allowed } else { Verdict::Denied };
            }
            by_request.push(index);
        }
        match (by_request.is_empty(), self.allows) {
            (false, _) => Verdict::ByRequest(by_request),
            (true, true) => Verdict::Denied,
            (true, false) => Verdict::Allowed,
        }
    }

    /// Whether the RBAC rules allow a request, given their decision about its client.
    pub(crate) fn allows_request(&self, verdict: &Verdict, request: &dyn RequestAttributes) -> bool {
        match verdict {
            Verdict::Allowed => true,
            Verdict::Denied => false,
            Verdict::ByRequest(policies) => {
                let policies =
                    policies.iter().filter_map(|index| self.policies.get(*index)).filter(|policy| !policy.has_ended());
                let fits = policies.flat_map(|policy| &policy.requests).any(|condition| condition.holds(request));
                fits == self.allows
            }
        }
    }

    /// The name of the first policy that matches a request, in lexicographic order.
    pub(crate) fn first_match(&self, caller: &str, request: &dyn RequestAttributes) -> Option<&str> {
        let matches = |policy: &&Policy| {
            policy.applies_to(caller) && policy.requests.iter().any(|condition| condition.holds(request))
        };
        self.policies.iter().find(matches).map(|policy| policy.name.as_str())
    }

    /// Whether the RBAC rules allow a TCP connection. It has no requests to match, so policies with conditions on
    /// requests deny it.
    pub(crate) fn allows_connection(&self, caller: &str) -> bool {
        if self.allows && !self.has_addresses {
            return self.policies.iter().any(|policy| policy.has_all_requests() && policy.applies_to(caller));
        }
        self.of(caller) == Verdict::Allowed
    }

    /// The time until the first policy for this client ends.
    pub(crate) fn next_end(&self, caller: &str) -> Option<Duration> {
        let expiring = self.policies.iter().filter(|policy| policy.end.is_some() && policy.applies_to(caller));
        let first_end = expiring.filter_map(|policy| policy.end).min()?;
        Some(first_end.saturating_sub(clock::since_1970()))
    }
}

impl Policy {
    fn has_ended(&self) -> bool {
        self.end.is_some_and(|end| end <= clock::since_1970())
    }

    fn applies_to(&self, caller: &str) -> bool {
        self.callers.iter().any(|condition| condition.is(caller, None)) && !self.has_ended()
    }

    fn has_all_requests(&self) -> bool {
        self.requests.iter().any(|condition| matches!(condition, Condition::Always(true)))
    }

    fn read((name, wire): (&String, &rbac::Policy)) -> Result<Self, Fault> {
        if wire.condition.is_some() || wire.checked_condition.is_some() {
            return Err("RBAC policies with CEL conditions are not supported".to_owned());
        }

        // A temporary policy has its end in its name, as seconds since 1970.
        let mut end = None;
        if let Some(rest) = name.strip_prefix(POLICY_UNTIL) {
            let seconds = rest.split(':').next().unwrap_or_default();
            let seconds = seconds.parse().map_err(|_| format!("the RBAC policy {name:?} has no valid end"))?;
            end = Some(Duration::from_secs(seconds));
        }

        Ok(Self {
            name: name.clone(),
            end,
            callers: wire.principals.iter().map(caller).collect::<Result<_, _>>()?,
            requests: wire.permissions.iter().map(condition).collect::<Result<_, _>>()?,
        })
    }
}

fn caller(wire: &rbac::Principal) -> Result<Caller, Fault> {
    use principal::Identifier;
    let read_set = |set: &principal::Set| set.ids.iter().map(caller).collect::<Result<Vec<_>, _>>();
    Ok(match &wire.identifier {
        Some(Identifier::Any(any)) => Caller::Always(*any),
        Some(Identifier::AndIds(set)) => Caller::All(read_set(set)?),
        Some(Identifier::OrIds(set)) => Caller::Any(read_set(set)?),
        Some(Identifier::NotId(not)) => Caller::Not(Box::new(caller(not)?)),
        Some(Identifier::Authenticated(id)) => match &id.principal_name {
            Some(name) => Caller::Id(TextMatcher::read(name)?),
            // An RBAC principal without a name is any client with a certificate. Only such clients are matched against
            // the rules.
            None => Caller::Always(true),
        },
        Some(Identifier::DirectRemoteIp(range)) => Caller::Address(AddressKind::Direct, network(range)?),
        #[allow(deprecated)]
        Some(Identifier::SourceIp(range)) => Caller::Address(AddressKind::Connection, network(range)?),
        Some(Identifier::RemoteIp(range)) => Caller::Address(AddressKind::Forwarded, network(range)?),
        _ => return Err("a type of RBAC principal is not supported".to_owned()),
    })
}

fn network(range: &CidrRange) -> Result<IpNet, Fault> {
    let text = format!("{}/{}", range.address_prefix, range.prefix_len.unwrap_or_default().value);
    text.parse().map_err(|_| format!("an RBAC principal has the invalid network {text:?}"))
}

fn condition(wire: &rbac::Permission) -> Result<Condition, Fault> {
    use permission::Rule;
    let read_set = |set: &permission::Set| set.rules.iter().map(condition).collect::<Result<Vec<_>, _>>();
    Ok(match &wire.rule {
        Some(Rule::Any(any)) => Condition::Always(*any),
        Some(Rule::AndRules(set)) => Condition::All(read_set(set)?),
        Some(Rule::OrRules(set)) => Condition::Any(read_set(set)?),
        Some(Rule::NotRule(not)) => Condition::Not(Box::new(condition(not)?)),
        Some(Rule::Header(matcher)) => header(matcher)?,
        Some(Rule::UrlPath(path)) => match &path.rule {
            Some(path_matcher::Rule::Path(text)) => Condition::Path(TextMatcher::read(text)?),
            Some(_) | None => return Err("an RBAC permission with url_path has no path".to_owned()),
        },
        Some(Rule::SourcedMetadata(SourcedMetadata {
            metadata_matcher: Some(matcher), metadata_source: 0, ..
        })) => claim(matcher)?,
        _ => return Err("a type of RBAC permission is not supported".to_owned()),
    })
}

fn claim(matcher: &MetadataMatcher) -> Result<Condition, Fault> {
    if matcher.filter != "envoy.filters.http.jwt_authn" || matcher.invert {
        return Err("RBAC permissions can only refer to the metadata of jwt_authn".to_owned());
    }
    let names = matcher.path.iter().filter_map(|segment| match &segment.segment {
        Some(Segment::Key(name)) => Some(Ok(name.clone())),
        Some(_) => Some(Err("an RBAC permission with metadata needs a path of keys")),
        None => None,
    });
    let value = matcher.value.as_ref().ok_or("an RBAC permission with metadata has no value")?;
    Ok(Condition::Claim(names.collect::<Result<_, _>>()?, ClaimTest::read(value)?))
}

impl ClaimTest {
    fn read(wire: &ValueMatcher) -> Result<Self, Fault> {
        Ok(match &wire.match_pattern {
            Some(MatchPattern::PresentMatch(true)) => Self::Present,
            Some(MatchPattern::StringMatch(text)) => Self::Text(TextMatcher::read(text)?),
            Some(MatchPattern::OrMatch(alternatives)) => {
                Self::Any(alternatives.value_matchers.iter().map(Self::read).collect::<Result<_, _>>()?)
            }
            Some(MatchPattern::ListMatch(list)) => match &list.match_pattern {
                Some(list_matcher::MatchPattern::OneOf(test)) => Self::OneOf(Box::new(Self::read(test)?)),
                Some(_) | None => return Err("a list_match has no pattern".to_owned()),
            },
            _ => return Err("a type of value matcher is not supported".to_owned()),
        })
    }

    fn holds(&self, value: &Value) -> bool {
        match self {
            Self::Present => true,
            Self::Text(text) => value.as_str().is_some_and(|value| text.matches(value.as_bytes())),
            Self::OneOf(test) => value.as_array().is_some_and(|values| values.iter().any(|value| test.holds(value))),
            Self::Any(alternatives) => alternatives.iter().any(|test| test.holds(value)),
        }
    }
}

fn header(matcher: &HeaderMatcher) -> Result<Condition, Fault> {
    if matcher.invert_match || matcher.treat_missing_header_as_empty {
        return Err("inverted header matchers are not supported in RBAC rules".to_owned());
    }
    let name = header_name(&matcher.name);
    match &matcher.header_match_specifier {
        Some(HeaderMatchSpecifier::StringMatch(text)) => Ok(Condition::Header(name, TextMatcher::read(text)?)),
        Some(HeaderMatchSpecifier::PresentMatch(true)) | None => Ok(Condition::Present(name)),
        Some(HeaderMatchSpecifier::PresentMatch(false)) => Ok(Condition::Not(Box::new(Condition::Present(name)))),
        Some(_) => Err("a type of header matcher is not supported in RBAC rules".to_owned()),
    }
}

impl ClientAddresses {
    fn get(&self, kind: AddressKind) -> IpAddr {
        let address = match kind {
            AddressKind::Direct => self.direct,
            AddressKind::Connection => self.connection,
            AddressKind::Forwarded => self.forwarded.unwrap_or(self.connection),
        };
        address.to_canonical()
    }
}

impl Caller {
    fn has_addresses(&self) -> bool {
        match self {
            Self::Always(_) | Self::Id(_) => false,
            Self::Address(..) => true,
            Self::All(parts) | Self::Any(parts) => parts.iter().any(Self::has_addresses),
            Self::Not(part) => part.has_addresses(),
        }
    }

    fn is(&self, id: &str, addresses: Option<&ClientAddresses>) -> bool {
        match self {
            Self::Always(holds) => *holds,
            Self::Id(text) => text.matches(id.as_bytes()),
            Self::Address(kind, network) => addresses.is_some_and(|addresses| network.contains(&addresses.get(*kind))),
            Self::All(parts) => parts.iter().all(|part| part.is(id, addresses)),
            Self::Any(parts) => parts.iter().any(|part| part.is(id, addresses)),
            Self::Not(part) => !part.is(id, addresses),
        }
    }
}

impl Condition {
    fn holds(&self, request: &dyn RequestAttributes) -> bool {
        match self {
            Self::Always(holds) => *holds,
            Self::Path(text) => text.matches(request.path()),
            Self::Header(name, text) => request.header(name).is_some_and(|value| text.matches(&value)),
            Self::Present(name) => request.header(name).is_some(),
            Self::Claim(path, test) => request.claim(path).is_some_and(|value| test.holds(value)),
            Self::All(parts) => parts.iter().all(|part| part.holds(request)),
            Self::Any(parts) => parts.iter().any(|part| part.holds(request)),
            Self::Not(part) => !part.holds(request),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::borrow::Cow;
    use weft_proto::message;

    use weft_proto::envoy::matcher::string_matcher::MatchPattern;
    use weft_proto::envoy::matcher::{PathMatcher, StringMatcher};

    use super::*;

    struct Get(&'static str);

    impl RequestAttributes for Get {
        fn path(&self) -> &[u8] {
            self.0.as_bytes()
        }

        fn header(&self, name: &str) -> Option<Cow<'_, [u8]>> {
            (name == ":method").then_some(Cow::Borrowed(b"GET"))
        }
    }

    fn rules(action: Action, policies: &[(&str, permission::Rule)]) -> Rules {
        let exact = |text: &str| message!(StringMatcher { match_pattern: Some(MatchPattern::Exact(text.to_owned())) });
        let policies = policies.iter().map(|(id, rule)| {
            let name = message!(principal::Authenticated { principal_name: Some(exact(id)) });
            let policy = message!(rbac::Policy {
                principals: vec![message!(rbac::Principal {
                    identifier: Some(principal::Identifier::Authenticated(name)),
                })],
                permissions: vec![message!(rbac::Permission { rule: Some(rule.clone()) })],
            });
            (format!("{id} {rule:?}"), policy)
        });
        let wire = message!(Rbac { action: action.into(), policies: policies.collect() });
        Rules::read(&wire).unwrap()
    }

    fn path(text: &str) -> permission::Rule {
        let text = message!(StringMatcher { match_pattern: Some(MatchPattern::Exact(text.to_owned())) });
        permission::Rule::UrlPath(message!(PathMatcher { rule: Some(path_matcher::Rule::Path(text)) }))
    }

    #[test]
    fn without_a_matching_policy_the_opposite_of_the_action_applies() {
        assert_eq!(rules(Action::Allow, &[]).of("web"), Verdict::Denied);
        assert_eq!(rules(Action::Deny, &[]).of("web"), Verdict::Allowed);
        let any = permission::Rule::Any(true);
        assert_eq!(rules(Action::Allow, &[("web", any.clone())]).of("web"), Verdict::Allowed);
        assert_eq!(rules(Action::Deny, &[("web", any)]).of("web"), Verdict::Denied);
    }

    #[test]
    fn a_tcp_connection_is_denied_if_its_policies_depend_on_requests() {
        for (action, admitted) in [(Action::Allow, "/a"), (Action::Deny, "/b")] {
            let rules = rules(action, &[("web", path("/a")), ("api", path("/c"))]);
            let verdict = rules.of("web");
            for path in ["/a", "/b"] {
                assert_eq!(rules.allows_request(&verdict, &Get(path)), path == admitted, "{action:?} {path}");
            }
            assert!(!rules.allows_connection("web"));
        }
    }

    #[test]
    fn rules_with_an_unsupported_permission_are_rejected() {
        let port = message!(rbac::Permission { rule: Some(permission::Rule::DestinationPort(1)) });
        let policy = message!(rbac::Policy { permissions: vec![port] });
        let wire = message!(Rbac { policies: [("a".to_owned(), policy)].into() });
        assert!(Rules::read(&wire).is_err());
    }
}
