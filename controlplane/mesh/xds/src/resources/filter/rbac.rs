//! Authorizes callers with Envoy's RBAC filters.
//!
//! The rules of an HTTP service are part of its routes, so that a change of intentions applies to the next request of
//! every open connection. The HTTP filter itself denies all requests, in case a route has no rules.

use std::collections::{BTreeMap, HashMap};

use weft_mesh::authz::{Authorization, Expr, Principal as Caller};
use weft_mesh::plan::{ClientAddress, ListenerForm};
use weft_mesh::revoked::{Revoked, RevokedSearch};
use weft_model::config_entry::SourceRule;
use weft_model::intention::{self, RequiredClaim};
use weft_model::revocation::Holder;
use weft_names::holder::{LUA_MATCHER, SHORT_LENGTH};
use weft_names::{Domains, spiffe};
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::core::{CidrRange, DataSource};
use weft_proto::envoy::extension::lua_matcher::Lua;
use weft_proto::envoy::filter::{http, network};
use weft_proto::envoy::matcher::metadata_matcher::path_segment;
use weft_proto::envoy::matcher::string_matcher::MatchPattern as TextPattern;
use weft_proto::envoy::matcher::value_matcher::MatchPattern;
use weft_proto::envoy::matcher::{FilterStateMatcher, filter_state_matcher};
use weft_proto::envoy::matcher::{
    ListMatcher, MetadataMatcher, OrMatcher, PathMatcher, ValueMatcher, list_matcher, metadata_matcher, path_matcher,
};
use weft_proto::envoy::rbac::rbac::Action;
use weft_proto::envoy::rbac::{Permission, Policy, Principal, Rbac, SourcedMetadata, permission, principal};
use weft_proto::envoy::route::HeaderMatcher;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier;
use weft_proto::message;
use weft_proto::{Any, any};

use super::route_authorizer;
use super::{FilterSettings, Listener, jwt_authn};
use crate::resources::address_lists::{AddressLists, Ranges, misjudges_ipv6};
use crate::resources::common::{self, exact, matching, string_matcher};
use crate::resources::{agent_log, matcher};

pub(in crate::resources) const HTTP: &str = "envoy.filters.http.rbac";
pub(in crate::resources) const NETWORK: &str = "envoy.filters.network.rbac";

const LAYER4: &str = "consul-intentions-layer4";
const LAYER7: &str = "consul-intentions-layer7";
const SEVERAL_DOMAINS: &str = "several-trust-domains";
const FORMER_DOMAIN: &str = "former-trust-domain";
const SOURCES: &str = "source-ranges";
const REVOKED: &str = "revoked";

/// The length up to which regular expressions are joined, far below what RE2 can compile.
const JOINED_BYTES_MAX: usize = 4096;

/// The RBAC filter for HTTP, which denies requests whose route has no authorization rules.
pub(super) fn http(listener: &Listener<'_>) -> Option<FilterSettings> {
    if matches!(listener, Listener::Edge(spec) if spec.has_tokens) {
        // On an API gateway, only routes that require a JWT or an address have rules.
        return Some(FilterSettings::Fixed(any(&http::rbac::Rbac::default())));
    }
    matches!(listener, Listener::Inbound(_)).then(|| FilterSettings::Fixed(nobody()))
}

pub(in crate::resources) fn nobody() -> Any {
    let nobody = message!(Rbac { action: Action::Allow.into() });
    any(&message!(http::rbac::Rbac { rules: Some(nobody) }))
}

pub(super) const TRIAL: &str = "weft.trial";

/// A filter without rules. No route gives it any: it stays only so that released listeners do not change.
pub(super) fn trial(listener: &Listener<'_>) -> Option<FilterSettings> {
    matches!(listener, Listener::Inbound(spec) if spec.form.is_uniform() && !spec.form.is_lean())
        .then(|| FilterSettings::Fixed(any(&http::rbac::Rbac::default())))
}

/// The authorization rules of an HTTP service, as configuration of a virtual host.
pub(in crate::resources) fn http_rules(
    authorization: &Authorization,
    form: ListenerForm,
    search: RevokedSearch,
) -> Any {
    let rbac = message!(http::rbac::Rbac {
        rules: Some(rules(authorization, form, search)),
        shadow_rules: authorization.audit.as_deref().map(|audit| rules(audit, form, search)),
        shadow_rules_stat_prefix: authorization.trial.map(agent_log::trial_prefix).unwrap_or_default(),
    });
    any(&message!(http::rbac::RbacPerRoute { rbac: Some(rbac) }))
}

/// The rule of an API gateway's route: it allows the requests that meet the condition, from the clients that pass `sources`.
/// With `needs_authorizers`, it refuses all requests on a listener that lacks their filters.
pub(in crate::resources) fn of_route(
    condition: Option<&Expr>,
    sources: &SourceRule,
    address: ClientAddress,
    needs_authorizers: bool,
) -> Option<Any> {
    if needs_authorizers {
        let is_present = filter_state_matcher::Matcher::StringMatch(common::exact(route_authorizer::PRESENT_VALUE));
        let marker =
            message!(FilterStateMatcher { key: route_authorizer::PRESENT.to_owned(), matcher: Some(is_present) });

        let mut policy = of_clients(condition.unwrap_or(&Expr::Always(true)), sources, address);
        policy.principals.push(identified(principal::Identifier::FilterState(marker)));
        policy.principals = vec![all_of(policy.principals)];
        return Some(allowing("authorizer", policy));
    }
    if sources.is_open() {
        return condition.map(|condition| allowing("jwt", of_any_client(condition)));
    }
    Some(allowing(SOURCES, of_clients(condition.unwrap_or(&Expr::Always(true)), sources, address)))
}

/// The rules that allow everything to the clients that pass address lists.
pub(in crate::resources) fn of_sources(sources: &SourceRule, address: ClientAddress) -> Rbac {
    let policy = of_clients(&Expr::Always(true), sources, address);
    message!(Rbac { action: Action::Allow.into(), policies: HashMap::from([(SOURCES.to_owned(), policy)]) })
}

fn of_clients(condition: &Expr, sources: &SourceRule, address: ClientAddress) -> Policy {
    let Some(AddressLists { client, direct }) = AddressLists::of(sources, address) else {
        return of_any_client(&Expr::Always(false));
    };

    // Only `source_ip` follows the PROXY protocol and ignores `x-forwarded-for`.
    #[allow(deprecated)]
    let of_client =
        if address.ignores_hops { principal::Identifier::SourceIp } else { principal::Identifier::RemoteIp };
    let mut all = [within(client, of_client), within(direct, principal::Identifier::DirectRemoteIp)].concat();
    if misjudges_ipv6(sources, address) {
        let has_colon = HeaderMatchSpecifier::StringMatch(common::pattern(TextPattern::Contains(":".to_owned())));
        let from_ipv6 = identified(principal::Identifier::Header(header("x-forwarded-for", has_colon)));
        all.push(identified(principal::Identifier::NotId(Box::new(from_ipv6))));
    }

    if all.is_empty() {
        return of_any_client(condition);
    }
    message!(Policy { principals: vec![all_of(all)], ..of_any_client(condition) })
}

/// The conditions that one kind of address has to meet, all of them.
fn within(Ranges { allowed, denied }: Ranges, kind: fn(CidrRange) -> principal::Identifier) -> Vec<Principal> {
    let in_any = |ranges: Vec<CidrRange>| any_of(ranges.into_iter().map(kind).map(identified).collect());

    let mut conditions = Vec::new();
    if !allowed.is_empty() {
        conditions.push(in_any(allowed));
    }
    if !denied.is_empty() {
        conditions.push(identified(principal::Identifier::NotId(Box::new(in_any(denied)))));
    }
    conditions
}

/// The rule that allows the requests that meet the condition, from callers whose SPIFFE ID matches one of the patterns.
pub(in crate::resources) fn of_callers(patterns: &[String], condition: &Expr) -> Any {
    let principals = patterns.iter().map(|pattern| authenticated(pattern)).collect();
    allowing("callers", message!(Policy { principals, ..of_any_client(condition) }))
}

fn allowing(name: &str, policy: Policy) -> Any {
    let rules = message!(Rbac { action: Action::Allow.into(), policies: HashMap::from([(name.to_owned(), policy)]) });
    any(&message!(http::rbac::RbacPerRoute { rbac: Some(message!(http::rbac::Rbac { rules: Some(rules) })) }))
}

pub(super) fn of_any_client(condition: &Expr) -> Policy {
    let principals = vec![identified(principal::Identifier::Any(true))];
    message!(Policy { principals, permissions: vec![permission(condition)] })
}

/// The RBAC filter for connections to a service whose protocol is TCP.
pub(in crate::resources) fn network(authorization: &Authorization, form: ListenerForm, search: RevokedSearch) -> Any {
    any(&message!(network::rbac::Rbac {
        stat_prefix: "connect_authz".to_owned(),
        rules: Some(rules(authorization, form, search)),
    }))
}

/// Converts compiled intentions and grants into RBAC policies. All policies have the same action, `listed`, and
/// requests that match none get the opposite one.
fn rules(authorization: &Authorization, form: ListenerForm, search: RevokedSearch) -> Rbac {
    let callers = |callers: &[Caller]| principals(callers, authorization.own_domains(), form);
    let mut policies = HashMap::new();
    let mut callers_by_policy = HashMap::new();
    if !authorization.layer4.is_empty() {
        let principals = callers(&authorization.layer4);
        let permissions = vec![rule(permission::Rule::Any(true))];
        policies.insert(LAYER4.to_owned(), message!(Policy { principals, permissions }));
    }
    for (position, policy) in authorization.layer7.iter().enumerate() {
        let principals = callers(std::slice::from_ref(&policy.principal));
        let permissions = policy.rules.iter().map(permission).collect();
        let name = format!("{LAYER7}-{position}");
        callers_by_policy.insert(name.clone(), &policy.principal);
        policies.insert(name, message!(Policy { principals, permissions }));
    }

    // Grants allow, so policies that deny have to be inverted before grants can join them.
    let mut listed = authorization.listed;
    if listed == intention::Action::Deny && !authorization.grants.is_empty() {
        listed = intention::Action::Allow;
        policies = complement(policies);
    }
    for grant in &authorization.grants {
        let (name, policy) = super::grant::policy(grant, authorization.own_domains(), form);
        callers_by_policy.insert(name.clone(), &grant.principal);
        policies.insert(name, policy);
    }

    // Certificates with names in several trust domains, and revoked ones, are denied whatever the other policies say.
    if let Some(forged) = of_several_domains(&authorization.trust_domains().collect::<Vec<_>>()) {
        deny(&mut policies, SEVERAL_DOMAINS, listed, forged);
    }
    if let Some(domain) = &authorization.refused_domain {
        deny(&mut policies, FORMER_DOMAIN, listed, named(TextPattern::Prefix(spiffe::prefix(domain))));
    }
    // The built-in proxy gets the holders of revoked certificates with its CA roots instead, and proxyless gRPC cannot
    // match a certificate's subject.
    if !authorization.revoked.is_empty() && !matches!(form, ListenerForm::BuiltInProxy | ListenerForm::Proxyless) {
        match listed {
            intention::Action::Deny => deny(&mut policies, REVOKED, listed, holders(&authorization.revoked, search)),
            intention::Action::Allow => exclude_revoked(&mut policies, &callers_by_policy, authorization, search),
        }
    }

    let action = match listed {
        intention::Action::Allow => Action::Allow,
        intention::Action::Deny => Action::Deny,
    };
    message!(Rbac { action: action.into(), policies })
}

/// The policies that match exactly the requests that the given ones do not, of which no two have a common caller. Grants
/// can be added only to policies that allow.
fn complement(policies: HashMap<String, Policy>) -> HashMap<String, Policy> {
    let mut policies = BTreeMap::from_iter(policies);
    let named: Vec<_> = policies.values().flat_map(|policy| policy.principals.clone()).collect();
    for policy in policies.values_mut() {
        let any = rule(permission::Rule::OrRules(message!(permission::Set {
            rules: std::mem::take(&mut policy.permissions),
        })));
        policy.permissions = vec![rule(permission::Rule::NotRule(Box::new(any)))];
    }
    let mut others = of_any_client(&Expr::Always(true));
    if !named.is_empty() {
        others.principals = vec![identified(principal::Identifier::NotId(Box::new(any_of(named))))];
    }
    policies.insert(LAYER4.to_owned(), others);
    policies.into_iter().collect()
}

/// The callers whose certificate has names in more than one of these trust domains; `None` for a single domain.
///
/// Envoy verifies a certificate with the roots of the trust domain of its first URI, but a rule matches any of its names.
/// So the CA of a peer could add the identity of another mesh to one of its own.
fn of_several_domains(domains: &[&str]) -> Option<Principal> {
    let (left, right) = domains.split_at(domains.len() / 2);
    if left.is_empty() {
        return None;
    }
    let of = |domain: &&str| {
        let principal_name = Some(common::pattern(TextPattern::Prefix(spiffe::prefix(domain))));
        identified(principal::Identifier::Authenticated(message!(principal::Authenticated { principal_name })))
    };
    let both = all_of([left, right].map(|half| any_of(half.iter().map(of).collect())).into());
    Some(any_of(std::iter::once(both).chain([left, right].into_iter().filter_map(of_several_domains)).collect()))
}

/// The callers whose certificate names one of these holders. A rule matches the subject like the other names.
fn holders(revoked: &Revoked, search: RevokedSearch) -> Principal {
    let mut by_domain = Vec::new();
    for (domain, holders) in revoked.by_domain() {
        let is_listed = match search {
            RevokedSearch::Lua => search_by_script(&holders),
            RevokedSearch::Rules => search_by_rules(&holders, 1),
        };
        by_domain.push(all_of(vec![is_listed, named(TextPattern::Prefix(spiffe::prefix(domain)))]));
    }
    any_of(by_domain)
}

fn named(pattern: TextPattern) -> Principal {
    let principal_name = Some(common::pattern(pattern));
    identified(principal::Identifier::Authenticated(message!(principal::Authenticated { principal_name })))
}

/// Envoy tries rules one by one, so sorted holders are grouped by their first `digits`, and each group by one more.
fn search_by_rules(holders: &[Holder], digits: usize) -> Principal {
    const GROUP_MAX: usize = 32;
    /// Envoy limits the nesting of messages.
    const DEPTH_MAX: usize = 4;
    let prefix = |holder: &Holder, digits: usize| format!("OU={}", &holder.to_string()[..digits]);
    let begins_like = |holder: &Holder, digits| named(TextPattern::Contains(prefix(holder, digits)));

    if holders.len() <= GROUP_MAX || digits > DEPTH_MAX {
        return any_of(holders.iter().map(|holder| begins_like(holder, SHORT_LENGTH)).collect());
    }

    let leading = |holder: &Holder| holder.short() >> (4 * (SHORT_LENGTH - digits));
    let groups = holders.chunk_by(|one, next| leading(one) == leading(next));
    any_of(
        groups.map(|group| all_of(vec![begins_like(&group[0], digits), search_by_rules(group, digits + 1)])).collect(),
    )
}

/// Envoy's rules and maps take a message for each key. A script searches one sorted string instead.
fn search_by_script(holders: &[Holder]) -> Principal {
    let code = message!(DataSource { specifier: Some(Specifier::InlineBytes(search_script(holders))) });
    named(TextPattern::Custom(matcher::extension(LUA_MATCHER, &message!(Lua { source_code: Some(code) }))))
}

/// The Lua script that searches sorted holders. They are raw bytes, because Envoy keeps several copies of each version of the
/// script for as long as a connection that began with it is open.
fn search_script(holders: &[Holder]) -> Vec<u8> {
    let mut script = b"local holders = \"".to_vec();
    for byte in holders.iter().flat_map(|holder| holder.short().to_be_bytes()) {
        // Envoy reads the script as a C string. With three digits, an escape cannot extend to the next byte.
        if matches!(byte, 0 | b'\n' | b'\r' | b'"' | b'\\') {
            script.extend_from_slice(format!("\\{byte:03}").as_bytes());
        } else {
            script.push(byte);
        }
    }

    // A function of this chunk would keep its whole source in memory. After a tail call into another chunk, nothing does.
    let search = include_str!("revoked.lua");
    script.extend_from_slice(format!("\"\nreturn assert(loadstring([[\n{search}]]))(holders)\n").as_bytes());
    script
}

/// Takes the revoked holders out of policies that allow. A policy that is named in `callers` needs only their holders.
fn exclude_revoked(
    policies: &mut HashMap<String, Policy>,
    callers: &HashMap<String, &Caller>,
    rules: &Authorization,
    search: RevokedSearch,
) {
    for (name, policy) in policies {
        let selected = callers.get(name).map(|callers| rules.revoked.among(callers, rules.own_domains()));
        let revoked = selected.as_ref().unwrap_or(&rules.revoked);
        if !revoked.is_empty() {
            exclude(policy, holders(revoked, search));
        }
    }
}

fn exclude(policy: &mut Policy, callers: Principal) {
    let others = identified(principal::Identifier::NotId(Box::new(callers)));
    policy.principals = vec![all_of(vec![any_of(std::mem::take(&mut policy.principals)), others])];
}

/// Makes policies with the action `listed` deny all requests of some callers.
fn deny(policies: &mut HashMap<String, Policy>, name: &str, listed: intention::Action, callers: Principal) {
    match listed {
        intention::Action::Deny => {
            let principals = vec![callers];
            let permissions = vec![rule(permission::Rule::Any(true))];
            policies.insert(name.to_owned(), message!(Policy { principals, permissions }));
        }
        intention::Action::Allow => {
            for policy in policies.values_mut() {
                exclude(policy, callers.clone());
            }
        }
    }
}

fn all_of(ids: Vec<Principal>) -> Principal {
    identified(principal::Identifier::AndIds(message!(principal::Set { ids })))
}

fn any_of(ids: Vec<Principal>) -> Principal {
    identified(principal::Identifier::OrIds(message!(principal::Set { ids })))
}

/// The principals of a policy for these callers. Envoy tries them one by one, so lean listeners get as few as possible.
pub(super) fn principals(callers: &[Caller], domains: Domains<'_>, form: ListenerForm) -> Vec<Principal> {
    if !form.is_lean() {
        return callers.iter().map(|caller| principal(caller, domains)).collect();
    }

    let mut whole = Vec::new();
    let mut with_exceptions = Vec::new();
    for (pattern, exceptions) in callers.iter().map(|caller| caller.patterns(domains)) {
        if exceptions.is_empty() {
            whole.push(pattern);
        } else {
            // Most requests come from the exceptions of a wildcard that denies, so these are tried first.
            let others = joined(exceptions).map(|callers| identified(principal::Identifier::NotId(Box::new(callers))));
            with_exceptions.push(all_of(others.chain([authenticated(&pattern)]).collect()));
        }
    }
    joined(whole).chain(with_exceptions).collect()
}

/// A few principals that together match the same callers as the patterns.
fn joined(patterns: Vec<String>) -> impl Iterator<Item = Principal> {
    let mut groups = Vec::<String>::new();
    for pattern in patterns {
        match groups.last_mut() {
            Some(group) if group.len() + pattern.len() < JOINED_BYTES_MAX => group.extend(["|", pattern.as_str()]),
            Some(_) | None => groups.push(pattern),
        }
    }
    groups.into_iter().map(|group| authenticated(&group))
}

pub(super) fn principal(caller: &Caller, domains: Domains<'_>) -> Principal {
    let (pattern, but) = caller.patterns(domains);
    if but.is_empty() {
        return authenticated(&pattern);
    }
    let others = but.iter().map(|pattern| identified(principal::Identifier::NotId(Box::new(authenticated(pattern)))));
    all_of(std::iter::once(authenticated(&pattern)).chain(others).collect())
}

fn authenticated(pattern: &str) -> Principal {
    identified(principal::Identifier::Authenticated(message!(principal::Authenticated {
        principal_name: Some(matching(pattern)),
    })))
}

fn identified(identifier: principal::Identifier) -> Principal {
    message!(Principal { identifier: Some(identifier) })
}

pub(super) fn permission(expr: &Expr) -> Permission {
    use permission::Rule;
    let set = |parts: &[Expr]| message!(permission::Set { rules: parts.iter().map(permission).collect() });
    rule(match expr {
        Expr::Always(true) => Rule::Any(true),
        Expr::Always(false) => Rule::NotRule(Box::new(rule(Rule::Any(true)))),
        Expr::All(parts) => Rule::AndRules(set(parts)),
        Expr::Any(parts) => Rule::OrRules(set(parts)),
        Expr::Not(part) => Rule::NotRule(Box::new(permission(part))),
        Expr::Path(path) => {
            Rule::UrlPath(message!(PathMatcher { rule: Some(path_matcher::Rule::Path(string_matcher(path))) }))
        }
        Expr::Header { name, text } => {
            Rule::Header(header(name, HeaderMatchSpecifier::StringMatch(string_matcher(text))))
        }
        Expr::HeaderPresent(name) => Rule::Header(header(name, HeaderMatchSpecifier::PresentMatch(true))),
        Expr::Token { provider, claim } => Rule::SourcedMetadata(token(provider, claim.as_ref())),
    })
}

/// Matches requests in which the `jwt_authn` filter has verified a JWT of this provider, with `claim` if one is given.
fn token(provider: &str, claim: Option<&RequiredClaim>) -> SourcedMetadata {
    let segment = |key: &String| {
        message!(metadata_matcher::PathSegment { segment: Some(path_segment::Segment::Key(key.clone())) })
    };
    let claim_path = claim.map_or(&[][..], |claim| &claim.path);

    let matching = |pattern| message!(ValueMatcher { match_pattern: Some(pattern) });
    let value = match claim {
        None => matching(MatchPattern::PresentMatch(true)),
        Some(claim) => {
            // The claim is either the required string or a list that contains it.
            let single = matching(MatchPattern::StringMatch(exact(&claim.value)));
            let list = message!(ListMatcher {
                match_pattern: Some(list_matcher::MatchPattern::OneOf(Box::new(single.clone()))),
            });
            let either = vec![single, matching(MatchPattern::ListMatch(Box::new(list)))];
            matching(MatchPattern::OrMatch(message!(OrMatcher { value_matchers: either })))
        }
    };

    let matcher = message!(MetadataMatcher {
        filter: jwt_authn::NAME.to_owned(),
        path: std::iter::once(&jwt_authn::payload_key(provider)).chain(claim_path).map(segment).collect(),
        value: Some(value),
    });
    message!(SourcedMetadata { metadata_matcher: Some(matcher) })
}

fn rule(rule: permission::Rule) -> Permission {
    message!(Permission { rule: Some(rule) })
}

fn header(name: &str, specifier: HeaderMatchSpecifier) -> HeaderMatcher {
    message!(HeaderMatcher { name: name.to_owned(), header_match_specifier: Some(specifier) })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
