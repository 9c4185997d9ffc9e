//! `invariant`: calls that intentions must never allow, or always allow. Servers refuse a write that breaks one.

use serde::{Deserialize, Serialize};

use super::Entry;
use super::network_intentions::{SOURCES_MAX, source_network};
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::feature::{GRANTS, REVISIONS, SOURCE_NETWORKS};
use crate::intention::{HeaderPermission, HttpPermission, JwtRequirement};
use crate::names::ServiceName;
use crate::re2;

/// The largest number of items in `Never` and `Always` together. Each write of policy may have to prove them all.
const ASSERTIONS_MAX: usize = 64;

/// The `invariant` config entry. Not part of Consul.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Invariant {
    /// The name of the invariant.
    pub name: String,
    /// The calls that must be refused.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub never: Vec<Calls>,
    /// The calls that must be allowed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub always: Vec<Calls>,
    /// Whether `never` also covers chains of calls through other services.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub through: bool,
    /// Whether grants with a reason may allow the calls of `never`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub except_grants: bool,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// A set of calls to one service. The conditions for requests are those of an intention's permission; without any, the
/// set has all requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "InvariantCalls"))]
#[serde(rename_all = "PascalCase", default)]
pub struct Calls {
    /// The caller, or `*` for all.
    pub from: ServiceName,
    /// The services that count neither as callers nor as links of a chain.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<ServiceName>,
    /// The networks that `network-intentions` may allow to make these calls.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub except_networks: Vec<String>,
    /// The called service.
    pub to: ServiceName,
    /// Matches this path.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_exact: String,
    /// Matches the paths that begin with this text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_prefix: String,
    /// Matches the whole path against this RE2 expression.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_regex: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub header: Vec<HeaderPermission>,
    /// Matches these HTTP methods; by default all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    #[serde(rename = "JWT", skip_serializing_if = "Option::is_none")]
    pub jwt: Option<JwtRequirement>,
}

/// A statement about a set of calls that a proof confirms or refutes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Assertion<'a> {
    pub mode: AssertionMode,
    pub calls: &'a Calls,
    /// Whether the assertion is about the rules without grants. `Always` is in any case, because grants end.
    pub except_grants: bool,
}

/// What an assertion says about its calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssertionMode {
    /// None of the calls is allowed.
    Never,
    /// None of the calls is allowed, and no chain of allowed calls leads from the caller to a service that may make one.
    NeverThrough,
    /// None of the calls is refused.
    Always,
}

impl Invariant {
    /// The namespace in the invariant's name, whose team owns it; `None` for an invariant of the whole mesh.
    #[must_use]
    pub fn namespace(&self) -> Option<&str> {
        Some(weft_names::namespace::split(&self.name).0).filter(|own| *own != weft_names::namespace::DEFAULT)
    }

    /// The items of `Never`, then those of `Always`.
    pub fn assertions(&self) -> impl Iterator<Item = Assertion<'_>> {
        let mode = if self.through { AssertionMode::NeverThrough } else { AssertionMode::Never };
        let never = self.never.iter().map(move |calls| Assertion { mode, calls, except_grants: self.except_grants });
        never.chain(self.always.iter().map(|calls| Assertion {
            mode: AssertionMode::Always,
            calls,
            except_grants: true,
        }))
    }
}

impl Calls {
    /// Whether a network is within one of `except_networks`.
    #[must_use]
    pub fn excepts(&self, network: weft_names::Network) -> bool {
        self.except_networks.iter().any(|text| source_network(text).is_ok_and(|excepted| excepted.covers(network)))
    }

    /// The conditions for the path, the method and the headers.
    #[must_use]
    pub fn http(&self) -> HttpPermission {
        let Self { path_exact, path_prefix, path_regex, header, methods, .. } = self.clone();
        HttpPermission { path_exact, path_prefix, path_regex, header, methods }
    }
}

impl Assertion<'_> {
    /// Checks the assertion, and adds its errors to `faults`, with paths that begin with `place`.
    pub fn validate(&self, place: &str, faults: &mut Faults) {
        let Calls { from, except, to, .. } = self.calls;
        let is_name = |name: &ServiceName| !name.is_empty() && !name.as_str().contains('*');
        if !is_name(from) && !from.is_wildcard() {
            faults.add(format!("{place}.From"), "must be the name of a service, or '*'");
        }
        if !is_name(to) {
            faults.add(format!("{place}.To"), "must be the name of one service");
        }
        if let Some(position) = except.iter().position(|name| !is_name(name) || name == from) {
            faults.add(format!("{place}.Except[{position}]"), "must be the name of one service other than From");
        }
        if !except.is_empty() && !from.is_wildcard() && self.mode != AssertionMode::NeverThrough {
            faults.add(format!("{place}.Except"), "has no effect unless From is '*', or Through is set for Never");
        }
        self.validate_networks(&format!("{place}.ExceptNetworks"), faults);

        let http = self.calls.http();
        http.validate(place, faults);
        for pattern in http.header.iter().map(|header| &header.regex).chain([&http.path_regex]) {
            if faults.0.is_empty() && re2::translate(pattern).is_none() {
                faults.add(place, format!("has the regular expression {pattern:?}, which proxies do not support"));
            }
        }

        if let Some(jwt) = &self.calls.jwt {
            jwt.validate(&format!("{place}.JWT"), faults);
        }
    }

    fn validate_networks(&self, place: &str, faults: &mut Faults) {
        let networks = &self.calls.except_networks;
        if networks.len() > SOURCES_MAX {
            return faults.add(place, format!("must have at most {SOURCES_MAX} items"));
        }
        if !networks.is_empty() && self.mode == AssertionMode::Always {
            faults.add(place, "has no effect in Always");
        }

        for (position, text) in networks.iter().enumerate() {
            if let Err(error) = source_network(text) {
                faults.add(format!("{place}[{position}]"), error.to_string());
            }
        }
    }
}

impl Entry for Invariant {
    fn normalize(&mut self) {
        for method in self.never.iter_mut().chain(&mut self.always).flat_map(|calls| &mut calls.methods) {
            method.make_ascii_uppercase();
        }
    }

    fn level(&self) -> u32 {
        if self.assertions().any(|assertion| !assertion.calls.except_networks.is_empty()) {
            SOURCE_NETWORKS
        } else if self.namespace().is_some() {
            crate::feature::TEAMS
        } else if self.except_grants {
            GRANTS
        } else {
            REVISIONS
        }
    }

    fn validate(&self, faults: &mut Faults) {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let local = weft_names::namespace::split(&self.name).1;
        if !(1..=128).contains(&local.len()) || !local.bytes().all(is_plain) {
            faults.add("Name", "must have 1 to 128 letters, digits, '-', '_' or '.'");
        }

        let count = self.never.len() + self.always.len();
        if !(1..=ASSERTIONS_MAX).contains(&count) {
            return faults.say_at(
                "Never",
                format!("Never and Always must have 1 to {ASSERTIONS_MAX} items together, not {count}"),
            );
        }
        if self.except_grants && self.never.is_empty() {
            faults.add("ExceptGrants", "has no effect without Never");
        }
        if self.through && self.never.is_empty() {
            faults.add("Through", "has no effect without Never");
        }

        // The assertions of `Never` come first, and then those of `Always`.
        for (position, assertion) in self.assertions().enumerate() {
            let place = match position.checked_sub(self.never.len()) {
                None => format!("Never[{position}]"),
                Some(position) => format!("Always[{position}]"),
            };
            assertion.validate(&place, faults);

            // The invariant of a namespace can only protect that namespace's services.
            if let Some(namespace) = self.namespace()
                && assertion.calls.to.namespace() != namespace
            {
                let message = format!("must be the full name of a service in {namespace}, as {namespace}/NAME");
                faults.add(format!("{place}.To"), message);
            }
        }

        if self.through && self.namespace().is_some() {
            faults.add("Through", "depends on all namespaces, so the Name of such an invariant cannot have one");
        }
    }
}
