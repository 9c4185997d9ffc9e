//! Reads one rule of an AuthorizationPolicy.

use std::net::IpAddr;

use ipnet::IpNet;
use weft_model::names::WILDCARD;
use weft_names::patterns::literal;

use super::condition::Condition;
use super::decisions::{Pattern, Peer, Test};
use crate::istio::field::Field;
use crate::istio::input::Input;
use crate::kubernetes::Key;

/// Istio takes this for the mesh's trust domain, whatever that is.
const DEFAULT_TRUST_DOMAIN: &str = "cluster.local";

const SOURCE_FIELDS: &[(&str, &str, Attribute<'_>)] = &[
    ("principals", "notPrincipals", Attribute::Principal),
    ("namespaces", "notNamespaces", Attribute::Namespace),
    ("serviceAccounts", "notServiceAccounts", Attribute::Account),
    ("requestPrincipals", "notRequestPrincipals", Attribute::RequestPrincipal),
    ("ipBlocks", "notIpBlocks", Attribute::Address(Peer::Direct)),
    ("remoteIpBlocks", "notRemoteIpBlocks", Attribute::Address(Peer::Remote)),
];
const OPERATION_FIELDS: &[(&str, &str, Attribute<'_>)] = &[
    ("ports", "notPorts", Attribute::Port),
    ("methods", "notMethods", Attribute::Method),
    ("hosts", "notHosts", Attribute::Host),
    ("paths", "notPaths", Attribute::Path),
];

pub(super) struct Rule<'a> {
    pub(super) condition: Condition<'a>,
    /// Whether any part needs HTTP. On a TCP port, Istio ignores all of such a rule if it allows.
    pub(super) needs_http: bool,
}

/// What a list of values is compared with.
#[derive(Clone, Copy)]
enum Attribute<'a> {
    Principal,
    Namespace,
    Account,
    Address(Peer),
    Port,
    Method,
    Host,
    Path,
    Header(&'a str),
    RequestPrincipal,
    /// The names of nested claims, with `][` between them.
    Claim(&'a str),
}

struct Reader<'a> {
    input: &'a Input<'a>,
    needs_http: bool,
}

impl<'a> Rule<'a> {
    pub(super) const UNKNOWN: Self = Self { condition: Condition::Unknown, needs_http: false };

    pub(super) fn read(input: &'a Input<'a>, rule: &Field<'a>) -> Self {
        let mut reader = Reader { input, needs_http: false };
        let mut parts = vec![
            reader.alternatives(&rule.get("from"), "source", SOURCE_FIELDS),
            reader.alternatives(&rule.get("to"), "operation", OPERATION_FIELDS),
        ];
        for when in rule.get("when").items() {
            let Some(attribute) = when.get("key").text().and_then(Attribute::parse) else {
                when.refuse("weft cannot test this key");
                parts.push(Condition::Unknown);
                continue;
            };
            parts.push(reader.lists(&when, &[("values", "notValues", attribute)]));
        }

        if !rule.is_converted() {
            rule.report("the calls that depend on the unconverted parts are denied");
        }
        if !rule.is_understood() {
            return Self::UNKNOWN;
        }
        Self { condition: Condition::All(parts), needs_http: reader.needs_http }
    }
}

impl<'a> Attribute<'a> {
    fn parse(key: &'a str) -> Option<Self> {
        Some(match key {
            "source.principal" => Self::Principal,
            "source.namespace" => Self::Namespace,
            "source.serviceAccount" => Self::Account,
            "source.ip" => Self::Address(Peer::Direct),
            "remote.ip" => Self::Address(Peer::Remote),
            "destination.port" => Self::Port,
            "request.auth.principal" => Self::RequestPrincipal,
            "request.auth.audiences" => Self::Claim("aud"),
            "request.auth.presenter" => Self::Claim("azp"),
            _ => match key.strip_suffix(']')?.split_once('[')? {
                ("request.headers", name) => Self::Header(name),
                ("request.auth.claims", names) => Self::Claim(names),
                _ => return None,
            },
        })
    }
}

impl<'a> Reader<'a> {
    fn alternatives(&mut self, list: &Field<'a>, name: &str, fields: &[(&str, &str, Attribute<'a>)]) -> Condition<'a> {
        let alternatives: Vec<_> = list.items().iter().map(|item| self.lists(&item.get(name), fields)).collect();
        if alternatives.is_empty() { Condition::TRUE } else { Condition::Any(alternatives) }
    }

    /// For each attribute, a call must match one of the listed values and none of the excluded ones.
    fn lists(&mut self, given: &Field<'a>, fields: &[(&str, &str, Attribute<'a>)]) -> Condition<'a> {
        let mut parts = Vec::new();
        for &(listed, excluded, attribute) in fields {
            parts.extend(self.any_of(&given.get(listed), attribute));
            parts.extend(self.any_of(&given.get(excluded), attribute).map(Condition::negated));
        }

        if parts.is_empty() && given.is_understood() {
            return unknown(given, "expected at least one value");
        }
        Condition::All(parts)
    }

    fn any_of(&mut self, list: &Field<'a>, attribute: Attribute<'a>) -> Option<Condition<'a>> {
        let mut alternatives = Vec::<Condition<'a>>::new();
        for item in list.items() {
            // One test can hold several methods or addresses, which keeps the output short.
            match (alternatives.last_mut(), self.value(&item, attribute)) {
                (Some(Condition::Test(Test::Methods(known))), Condition::Test(Test::Methods(mut new))) => {
                    new.retain(|method| !known.contains(method));
                    known.extend(new);
                }
                (Some(Condition::Test(Test::Address(_, known))), Condition::Test(Test::Address(_, new))) => {
                    known.extend(new)
                }
                (_, condition) => alternatives.push(condition),
            }
        }
        if alternatives.is_empty() { None } else { Some(Condition::Any(alternatives)) }
    }

    fn value(&mut self, item: &Field<'a>, attribute: Attribute<'a>) -> Condition<'a> {
        let Some(text) = item.text().filter(|text| !text.is_empty()) else { return unknown(item, "expected text") };
        self.needs_http |= !matches!(
            attribute,
            Attribute::Principal | Attribute::Namespace | Attribute::Account | Attribute::Address(_) | Attribute::Port
        );

        match attribute {
            Attribute::Principal => self.principal(item, text),
            Attribute::Namespace => self.namespace(item, text),
            Attribute::Account | Attribute::Method if text.contains('*') && text != WILDCARD => {
                unknown(item, "expected a name without a wildcard")
            }
            Attribute::Account if text == WILDCARD => unknown(item, "expected a name without a wildcard"),
            Attribute::Account => {
                let (namespace, name) = text.split_once('/').unwrap_or((item.namespace(), text));
                Condition::Caller(Key::new(namespace, name))
            }
            Attribute::Address(peer) => address(item, text, peer),
            Attribute::Port => match text.parse() {
                Ok(0) | Err(_) => unknown(item, "expected a port"),
                Ok(number) => Condition::Port(number),
            },
            Attribute::Method | Attribute::Path | Attribute::Host if text == WILDCARD => Condition::Http,
            Attribute::Method => Condition::Test(Test::Methods(vec![text])),
            Attribute::Host => Condition::Test(Test::Host(Pattern::parse(text))),
            Attribute::Path => path(item, text),
            Attribute::Header(name) => Condition::Test(Test::Header(name, Pattern::parse(text))),
            Attribute::RequestPrincipal => self.request_principal(item, text),
            Attribute::Claim(names) => claim(item, text, names),
        }
    }

    fn principal(&self, item: &Field<'a>, text: &str) -> Condition<'a> {
        let parts: Vec<_> = text.split('/').collect();
        let account = match parts[..] {
            _ if text.matches('*').count() > 1 => return unknown(item, "expected at most one wildcard"),
            ["*"] | [_, "*"] | [_, "ns", "*"] => Key::new(WILDCARD, WILDCARD),
            [_, "ns", namespace, "*"] | [_, "ns", namespace, "sa", "*"] => Key::new(namespace, WILDCARD),
            [_, "ns", namespace, "sa", name] if !namespace.contains('*') && !name.contains('*') => {
                Key::new(namespace, name)
            }
            _ => return self.known_principals(item, text),
        };

        // Istio applies aliases only to principals with all five parts.
        let is_alias = parts[0] == DEFAULT_TRUST_DOMAIN || self.trust_domains().any(|domain| domain == parts[0]);
        if parts[0] == WILDCARD || parts[0] == self.trust_domain() || (is_alias && parts.len() == 5) {
            return Condition::Caller(account);
        }
        item.report(&format!("if {} is the mesh's trust domain, pass it with --trust-domain", parts[0]));
        Condition::Caller(account).at_most()
    }

    fn trust_domain(&self) -> &str {
        self.trust_domains().next().map_or(DEFAULT_TRUST_DOMAIN, String::as_str)
    }

    fn trust_domains(&self) -> impl Iterator<Item = &String> {
        self.input.options.trust_domains.iter().chain(&self.input.mesh.trust_domains)
    }

    fn known_principals(&self, item: &Field<'a>, text: &str) -> Condition<'a> {
        let domain = self.trust_domain();
        if !text.starts_with('*') && !text.starts_with(&format!("{domain}/")) {
            return unknown(item, &format!("expected {domain}/ns/NAMESPACE/sa/ACCOUNT"));
        }
        self.known_callers(item, &|account| {
            let principal = format!("{domain}/ns/{}/sa/{}", account.namespace, account.name);
            (account.clone(), Pattern::parse(text).covers(Pattern::Exact(&principal)))
        })
    }

    fn namespace(&self, item: &Field<'a>, text: &str) -> Condition<'a> {
        if text == WILDCARD || !text.contains('*') {
            return Condition::Caller(Key::new(text, WILDCARD));
        }
        if text.matches('*').count() > 1 || text.trim_matches('*').contains('*') {
            return unknown(item, "expected one wildcard, at the start or the end");
        }
        self.known_callers(item, &|account| {
            (Key::new(&account.namespace, WILDCARD), Pattern::parse(text).covers(Pattern::Exact(&account.namespace)))
        })
    }

    /// Intentions have no partial wildcards, so `judge` says for each account of the input which callers match or do not.
    fn known_callers(&self, item: &Field<'a>, judge: &dyn Fn(&Key) -> (Key, bool)) -> Condition<'a> {
        item.narrow("a partial wildcard is converted only for the workloads in the input");
        let mut matching = Vec::new();
        let mut others = Vec::new();
        for account in self.input.accounts().into_keys() {
            match judge(account) {
                (callers, true) => matching.push(Condition::Caller(callers)),
                (callers, false) => others.push(Condition::Caller(callers)),
            }
        }

        matching.push(Condition::Any(others).negated().at_most());
        Condition::Any(matching)
    }

    fn request_principal(&self, item: &Field<'a>, text: &'a str) -> Condition<'a> {
        let (issuer, subject) = text.rsplit_once('/').unwrap_or((text, text));
        let is_partial = |part: &str| part != WILDCARD && part.contains('*');
        if is_partial(issuer) || is_partial(subject) || text == "*/*" || (issuer == text && text != WILDCARD) {
            item.report("expected *, ISSUER/*, */SUBJECT or ISSUER/SUBJECT");
            return Condition::Test(Test::Token).at_most();
        }

        let token = Condition::Test(if issuer == WILDCARD { Test::Token } else { Test::Issuer(issuer) });
        if subject != WILDCARD {
            return Condition::All(vec![token, Condition::Test(Test::Claim(vec!["sub"], subject))]);
        }
        if self.input.options.assumes_jwt_subject {
            return token;
        }
        item.report("weft cannot test that a JWT has a subject: if all yours have one, pass --assume-jwt-subject");
        token.at_most()
    }
}

fn unknown<'a>(item: &Field<'_>, why: &str) -> Condition<'a> {
    item.report(why);
    Condition::Unknown
}

fn address<'a>(item: &Field<'_>, text: &str, peer: Peer) -> Condition<'a> {
    let network = text.parse::<IpNet>().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
    let Some(network) = network else { return unknown(item, "expected an IP address or a CIDR") };
    if peer == Peer::Remote {
        item.source
            .spec()
            .note("behind a load balancer, copy Istio's numTrustedProxies to xff_num_trusted_hops in ProxyDefaults");
    }
    Condition::Test(Test::Address(peer, vec![network.trunc().to_string()]))
}

fn path<'a>(item: &Field<'_>, text: &'a str) -> Condition<'a> {
    /// The characters that the wildcards of Envoy's path templates match, besides `*`.
    const SEGMENT: &str = "a-zA-Z0-9._~%!$&'()+,;:@=";

    if !text.starts_with(['/', '*']) || text.contains("//") || !text.is_ascii() {
        return unknown(item, "expected a normalized path");
    }
    if !text.contains("{*}") && !text.contains("{**}") {
        return Condition::Test(Test::Path(Pattern::parse(text)));
    }

    let segments = text.split('/').map(|segment| match segment {
        "{*}" => format!("[{SEGMENT}*-]+"),
        "{**}" => format!("[{SEGMENT}*/-]*"),
        _ => literal(segment),
    });
    Condition::Test(Test::PathRegex(segments.collect::<Vec<_>>().join("/")))
}

fn claim<'a>(item: &Field<'_>, text: &'a str, names: &'a str) -> Condition<'a> {
    let is_split = ["scope", "permission"].contains(&names);
    let some_tokens = Condition::Test(Test::Token).at_most();
    if Pattern::parse(text) != Pattern::Exact(text) || (is_split && text.contains(' ')) {
        item.report("weft compares claims only with whole values");
        return some_tokens;
    }

    let equal = Condition::Test(Test::Claim(names.split("][").collect(), text));
    if is_split {
        item.narrow("Istio splits this claim at spaces, and weft matches only a single value or a list");
        return Condition::Any(vec![equal, some_tokens]);
    }
    equal
}
