//! Authorization by intentions: which services may call a destination, and with which requests.
//!
//! ```text
//! intentions, default policy ─┬─> decide, verdict: the reference implementation
//!                             ├─> rules: the rules in order, for `weft explain`
//!                             ├─> space: a request that is allowed or denied, for `weft prove`
//!                             ├─> check: the answer of `intentions/check`
//!                             └─> compile ─> Authorization ─> proxies, and evaluate in tests
//! ```
//!
//! The matching intention with the highest precedence decides. Among its permissions the first match decides, and the
//! default policy if none matches. If a request can be interpreted in two ways, permissions that deny match it and
//! permissions that allow do not.

mod compile;
mod condition;
mod decide;
mod denial;
mod evaluate;
mod expr;
mod grant;
mod path;
mod peers;
mod proxyless;
mod rules;
mod size;
pub mod space;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use weft_model::ServiceName;
use weft_model::config_entry::{EnvoyExtension, ExtensionSettings, Protocol};
use weft_model::intention::{Action, DefaultPolicy, Intention, Rule};
use weft_names::{Domains, patterns};
use weft_state::StateView;

use crate::call::{Basis, Ports};
use crate::revoked::Revoked;
use crate::{Notice, trust};

pub use compile::compile;
pub(crate) use condition::plain_path;
pub use decide::{decide, is_plain_path, verdict};
pub use denial::{DEFAULT_RULE, Denial, split_revision};
pub use evaluate::{evaluate, evaluate_denials};
pub use expr::Expr;
pub use grant::GrantRule;
pub(crate) use grant::partial_grants;
pub(crate) use peers::intentions_of_peer;
pub(crate) use proxyless::is_grpc_metadata;
use rules::rules;
pub use rules::{ListedRule, requests_text};
pub use size::compiled_bytes;

/// The action for a request, with the rule that decides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub action: Action,
    /// The rule that decides; `None`: the default policy.
    pub by: Option<RuleId>,
}

/// Identifies a rule: an intention or one of its permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleId {
    pub source: ServiceName,
    pub destination: ServiceName,
    /// The position of the permission in the intention, from 0; `None`: the intention as a whole.
    pub permission: Option<usize>,
    /// The name of the grant, if the rule is one.
    pub grant: Option<String>,
}

/// The settings of a destination service that affect authorization besides its intentions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The action for a request if no intention matches it, or none of the matching intention's permissions.
    pub default: DefaultPolicy,
    /// The protocol of the destination service. With TCP there are no HTTP requests, so the permissions of intentions
    /// deny.
    pub protocol: Protocol,
    /// Whether authorization checks for paths that applications may interpret differently. Off if the operator has
    /// disabled path normalization.
    pub guard_paths: bool,
}

/// The compiled intentions of a destination service. The order of the rules does not matter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorization {
    /// The action for the callers and requests in `layer4` and `layer7`. All others get the opposite action.
    pub listed: Action,
    /// Callers for which the action `listed` applies to all requests.
    pub layer4: Vec<Principal>,
    /// Callers for which the action `listed` applies to some requests.
    pub layer7: Vec<Layer7>,
    pub grants: Vec<GrantRule>,
    /// The rules that deny, with their names.
    pub denials: Vec<Denial>,
    /// The trust domain of this mesh.
    pub trust_domain: String,
    /// See [`Domains::alias`].
    pub domain_alias: Option<String>,
    /// A trust domain whose callers match no rule, but may still have open connections. Their requests are denied.
    pub refused_domain: Option<String>,
    /// The trust domains of the cluster peers to which the service is exported.
    pub peer_domains: Vec<String>,
    /// The wildcard for the callers that pass the TLS handshake of an HTTP service.
    pub any_caller: ServiceName,
    /// Callers with at least one allowed request. Proxies can reject the connections of all others.
    pub admitted: Vec<Principal>,
    /// Whether proxies can reject requests with underscores in header names: some permissions of the intentions match
    /// headers, and none of these header names has an underscore.
    pub refuse_underscores: bool,
    /// The authorization that would apply if the intentions in audit mode had an effect; `None`: there are none.
    pub audit: Option<Box<Self>>,
    /// The ID of the trial whose candidate is in `audit` instead, while it runs.
    pub trial: Option<u64>,
    /// The revoked holders among the admitted callers.
    pub revoked: Revoked,
    pub notices: Vec<Notice>,
}

/// A set of callers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Principal {
    /// Callers that belong to one service, in any datacenter.
    Service(ServiceName),
    /// The services of a wildcard except these, which may be narrower wildcards.
    AnyBut(ServiceName, Vec<ServiceName>),
    /// Callers at the cluster peer with this trust domain.
    OfPeer(String, Box<Self>),
}

/// The requests of a caller to which the action [`Authorization::listed`] applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layer7 {
    pub principal: Principal,
    /// Conditions on an HTTP request. The action [`Authorization::listed`] applies if at least one of them is true.
    pub rules: Vec<Expr>,
}

/// Compiles the intentions that apply to requests to the service `destination`.
///
/// The result covers grants, callers at the peers that import the service, and revoked certificates. For an HTTP
/// service, `audit` may hold a second set of rules that proxies evaluate but do not enforce.
#[must_use]
pub fn authz(view: &StateView<'_>, destination: &ServiceName, terms: Terms, trust_domain: &str) -> Authorization {
    let grants = view.grants_to(destination);
    let intentions: Vec<_> = grants.iter().cloned().chain(view.intentions_to(destination)).collect();
    let enforced = selected(&intentions, Intention::is_enforced);

    let any = &view.any_caller();
    let importers = trust::importers(view, destination, trust_domain);
    let compile = |intentions: &[Intention], terms| Authorization {
        domain_alias: view.trust_domains().and_then(|domains| domains.alias).map(str::to_owned),
        ..peers::compile_all(intentions, terms, any, trust_domain, &importers)
    };
    let mut compiled = compile(&enforced, terms);
    if terms.protocol.is_http() && compiled.listed == Action::Deny {
        let is_unknown = |domain: &String| !compiled.peer_domains.contains(domain);
        compiled.refused_domain = view.refused_domain().map(str::to_owned).filter(is_unknown);
    }
    compiled.revoked = Revoked::admitted_by(view, &compiled, &importers);
    compiled.refuse_underscores |= has_own_headers(view, destination, &enforced);

    // If the service also has HTTP ports, the notices about intentions that need HTTP become advisory.
    let has_http_port = || Ports::of(view, destination, Basis::Entries).has_http();
    if !terms.protocol.is_http() && !compiled.notices.is_empty() && has_http_port() {
        soften_http_notices(&mut compiled.notices, &enforced);
    }

    // Proxies also evaluate the rules that would apply if audit mode were off, but only to count the result.
    if intentions.iter().any(Intention::has_audit) {
        if terms.protocol.is_http() {
            let unaudited: Vec<_> = intentions.iter().cloned().map(Intention::without_audit).collect();
            compiled.audit = Some(Box::new(compile(&unaudited, terms)));
        } else {
            let reason = "Audit counts no calls: it needs an HTTP protocol";
            compiled.notices.push(Notice::new(format!("intentions of {destination}"), reason));
        }
    }

    // While a trial of proposed intentions runs, they replace the audit rules. The enforced rules stay the same.
    if let Some(trial) = view.trial_of(destination)
        && terms.protocol.is_http()
        && let Some(tried) = trial.value.services.get(destination)
    {
        let terms = Terms { default: trial.value.default_policy.unwrap_or(terms.default), ..terms };
        let tried = if tried.keeps_intentions { enforced } else { [grants, tried.intentions.clone()].concat().into() };
        compiled.audit = Some(Box::new(compile(&tried, terms)));
        compiled.trial = Some(trial.create_index);
    }
    compiled
}

/// Makes the notices about intentions that need HTTP advisory, for the TCP port of a service that also has HTTP ports.
fn soften_http_notices(notices: &mut [Notice], enforced: &[Intention]) {
    const REASON: &str = "permissions and JWTs need an HTTP protocol; the intention applies to the HTTP ports of the \
                          service, and denies the connections to its TCP ports";

    let needs_http = enforced.iter().filter(|intention| intention.grant.is_none() && intention.needs_http());
    let subjects: BTreeSet<_> = needs_http.map(|intention| about(&intention.source, &intention.destination)).collect();
    for notice in notices.iter_mut().filter(|notice| subjects.contains(&notice.about)) {
        REASON.clone_into(&mut notice.reason);
        notice.is_advisory = true;
    }
}

/// The intentions that `keeps` selects. Mostly these are all, which need no copy.
fn selected(intentions: &[Intention], keeps: fn(&Intention) -> bool) -> Cow<'_, [Intention]> {
    if intentions.iter().all(keeps) {
        intentions.into()
    } else {
        intentions.iter().filter(|intention| keeps(intention)).cloned().collect()
    }
}

/// Whether proxies should reject header names with underscores to protect the headers that they set from an
/// authorization service or a JWT. Many applications read `x_user` as `x-user`, so a caller could forge such a header.
/// False if there are no such headers, or if one of them or a header in a permission has an underscore itself.
fn has_own_headers(view: &StateView<'_>, destination: &ServiceName, enforced: &[Intention]) -> bool {
    let defaults = view.service_defaults(destination.as_str()).unwrap_or_default();
    let mut names: Vec<String> = defaults.ext_authz.map(|authorizer| authorizer.headers).unwrap_or_default();
    for item in view.listener_defaults().envoy_extensions.iter().chain(&defaults.envoy_extensions) {
        if let Ok(EnvoyExtension {
            is_outbound: false,
            is_for_api_gateways: false,
            settings: Some(ExtensionSettings::ExtAuthz(config)),
            ..
        }) = EnvoyExtension::read(item)
        {
            let replaced = config.http_service.unwrap_or_default().authorization_response.allowed_upstream_headers;
            names.extend(
                replaced
                    .into_iter()
                    .map(|name| [name.exact, name.prefix, name.suffix, name.contains, name.safe_regex].concat()),
            );
        }
    }

    for provider in jwt_providers(enforced).into_iter().filter_map(|name| view.jwt_provider(name)) {
        names.extend(provider.claim_headers.iter().map(|claim| claim.header.clone()));
        names.extend(provider.forwarding.map(|forwarding| forwarding.header_name));
    }

    let uses_underscores = || names.iter().chain(compile::header_names(enforced)).any(|name| name.contains('_'));
    !names.is_empty() && !uses_underscores()
}

/// The names of the `jwt-provider` entries whose tokens the intentions need.
pub fn jwt_providers(enforced: &[Intention]) -> BTreeSet<&str> {
    let mut requirements = Vec::new();
    for intention in enforced {
        if let Some(jwt) = &intention.jwt {
            requirements.push(jwt);
        }
        if let Rule::Permissions(permissions) = &intention.rule {
            for permission in permissions.iter().filter(|permission| !permission.audit) {
                if let Some(jwt) = &permission.jwt {
                    requirements.push(jwt);
                }
            }
        }
    }

    requirements.into_iter().flat_map(|jwt| &jwt.providers).map(|provider| provider.name.as_str()).collect()
}

/// The subject of notices about an intention: `intention web => api`.
pub fn about(source: &ServiceName, destination: &ServiceName) -> String {
    format!("intention {source} => {destination}")
}

/// Whether `source` may call `destination`, regardless of the request. As in Consul, intentions with permissions deny.
#[must_use]
pub fn check(view: &StateView<'_>, source: &ServiceName, destination: &ServiceName, default: DefaultPolicy) -> bool {
    let terms = Terms { default, protocol: Protocol::Tcp, guard_paths: true };
    decide(&view.enforced_intentions_to(destination), terms, source, None) == Action::Allow
}

/// Whether the intentions allow at least some calls.
#[must_use]
pub fn may_call(view: &StateView<'_>, default: DefaultPolicy, from: &ServiceName, to: &ServiceName) -> bool {
    allows_some(&view.enforced_intentions_to(to), default, from)
}

/// Like [`may_call`], for the intentions of one destination, sorted by precedence.
pub(crate) fn allows_some(intentions: &[Intention], default: DefaultPolicy, from: &ServiceName) -> bool {
    match applying(intentions, from).first().map(|intention| &intention.rule) {
        Some(rule) => *rule != Rule::Action(Action::Deny),
        None => default == DefaultPolicy::Allow,
    }
}

/// The intention that decides whether requests from `source` are allowed. `intentions` are those of one destination,
/// sorted by precedence. It can be a grant for all calls; grants for some requests apply before it.
pub(crate) fn deciding<'a>(intentions: &'a [Intention], source: &ServiceName) -> Option<&'a Intention> {
    intentions.iter().find(|intention| intention.source.covers(source) && !intention.is_partial_grant())
}

/// All grants and intentions that can decide about a request from `source`.
pub(crate) fn applying<'a>(intentions: &'a [Intention], source: &ServiceName) -> Vec<&'a Intention> {
    partial_grants(intentions, source).chain(deciding(intentions, source)).collect()
}

impl RuleId {
    pub fn of(intention: &Intention, permission: Option<usize>) -> Self {
        Self {
            source: intention.source.clone(),
            destination: intention.destination.clone(),
            permission,
            grant: intention.grant.as_ref().map(|grant| grant.name.clone()),
        }
    }
}

/// Writes `intention web => api, permission 1`.
impl fmt::Display for RuleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.grant {
            return write!(f, "grant {name}");
        }
        f.write_str(&about(&self.source, &self.destination))?;
        self.permission.map_or(Ok(()), |position| write!(f, ", permission {position}"))
    }
}

/// Writes `allowed by intention web => api`.
impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = if self.action == Action::Allow { "allowed" } else { "refused" };
        match &self.by {
            Some(rule) => write!(f, "{word} by {rule}"),
            None => write!(f, "{word} by the default policy"),
        }
    }
}

impl Principal {
    /// A regular expression for the SPIFFE IDs of a set of callers, and expressions for the IDs that are excluded from
    /// it.
    #[must_use]
    pub fn patterns(&self, domains: Domains<'_>) -> (String, Vec<String>) {
        match self {
            Self::Service(name) => (patterns::service(name.as_str(), domains), Vec::new()),
            Self::AnyBut(wildcard, others) => {
                let others = others.iter().map(|name| patterns::service(name.as_str(), domains));
                (patterns::service(wildcard.as_str(), domains), others.collect())
            }
            Self::OfPeer(domain, callers) => callers.patterns(domain.as_str().into()),
        }
    }

    /// A single regular expression for the SPIFFE IDs of a set of callers, for matchers that cannot exclude IDs.
    #[must_use]
    pub fn single_pattern(&self, domains: Domains<'_>) -> String {
        match self {
            Self::Service(name) => patterns::service(name.as_str(), domains),
            Self::AnyBut(wildcard, others) => patterns::services_but(wildcard.as_str(), others, domains),
            Self::OfPeer(domain, callers) => callers.single_pattern(domain.as_str().into()),
        }
    }
}

impl Authorization {
    /// The trust domains of this mesh's services.
    #[must_use]
    pub fn own_domains(&self) -> Domains<'_> {
        Domains { current: &self.trust_domain, alias: self.domain_alias.as_deref() }
    }

    /// The trust domains of all callers, this mesh's first.
    pub fn trust_domains(&self) -> impl Iterator<Item = &str> {
        self.own_domains().iter().chain(self.peer_domains.iter().map(String::as_str))
    }

    /// Regular expressions for the SPIFFE IDs that may connect to a service. With HTTP, every service of the mesh may
    /// connect, so that refused requests get a 403 response. With TCP, refused callers cannot connect.
    #[must_use]
    pub fn callers(&self, protocol: Protocol) -> Vec<String> {
        if protocol.is_http() {
            return self.trust_domains().map(|domain| patterns::service(self.any_caller.as_str(), domain)).collect();
        }
        if self.admitted.is_empty() {
            // Envoy accepts every caller if the list of patterns is empty, so return a pattern that matches none.
            return vec![patterns::nothing()];
        }
        self.admitted.iter().map(|principal| principal.single_pattern(self.own_domains())).collect()
    }
}

/// The action, allow or deny, of a default intention policy.
fn by_default(policy: DefaultPolicy) -> Action {
    match policy {
        DefaultPolicy::Allow => Action::Allow,
        DefaultPolicy::Deny => Action::Deny,
    }
}
