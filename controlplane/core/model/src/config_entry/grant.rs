//! `grant`: an intention with an end. It comes before all other intentions of its destination, and only allows.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_names::namespace;

use super::{Entry, Kind};
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::feature::GRANTS;
use crate::intention::{Action, GrantId, Intention, Permission, Rule, precedence};
use crate::names::ServiceName;
use crate::re2;
use crate::time::Timestamp;

const DAYS_MAX: u64 = 30;
const PERMISSIONS_MAX: usize = 16;
const REASON_BYTES_MAX: usize = 256;

/// The size limit of an entry as JSON, with which the rules of all grants fit into one xDS message.
const BYTES_MAX: usize = 2048;

/// The `grant` config entry. Not part of Consul.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Grant {
    /// `DESTINATION.ID`, so that the name alone decides about ACL permissions. A document may have only the ID.
    pub name: String,
    /// The caller, or a wildcard.
    pub from: ServiceName,
    /// The called service.
    pub to: ServiceName,
    /// The allowed requests. Without any, all calls are allowed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub permissions: Vec<Permission>,
    /// The end, in the form of RFC 3339.
    pub until: String,
    /// Why the access is needed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

impl Grant {
    /// The largest number of grants in a cluster.
    pub const COUNT_MAX: usize = 1000;

    /// The name of the grant with this destination and ID.
    #[must_use]
    pub fn name_of(to: &ServiceName, id: &str) -> String {
        format!("{to}.{id}")
    }

    /// The destination and the ID in the name of a grant.
    #[must_use]
    pub fn split_name(name: &str) -> (&str, &str) {
        name.rsplit_once('.').unwrap_or((name, ""))
    }

    /// The first moment at which the grant allows nothing. An invalid `until` is in the past.
    #[must_use]
    pub fn end(&self) -> Timestamp {
        let seconds = self.until.parse().map_or(0, jiff::Timestamp::as_second);
        Timestamp::default().plus(Duration::from_secs(seconds.try_into().unwrap_or(0)))
    }

    /// The remaining time, in whole seconds.
    #[must_use]
    pub fn remaining(&self, now: Timestamp) -> Duration {
        Duration::from_secs(self.end().since(now).as_secs())
    }

    /// Checks the end for a write at the time `now`.
    ///
    /// # Errors
    /// The end has passed, or is too far away.
    pub fn check_end(&self, now: Timestamp) -> Result<(), GrantEndError> {
        let Self { name, until, .. } = self;
        if self.end() <= now {
            return Err(GrantEndError::Passed { name: name.clone(), until: until.clone() });
        }
        if self.remaining(now).as_secs() > DAYS_MAX * 24 * 3600 {
            return Err(GrantEndError::TooLate { name: name.clone(), until: until.clone() });
        }
        Ok(())
    }

    /// The grant as an intention.
    #[must_use]
    pub fn intention(&self, create_index: u64, modify_index: u64) -> Intention {
        Intention {
            source: self.from.clone(),
            source_peer: String::new(),
            destination: self.to.clone(),
            rule: if self.permissions.is_empty() {
                Rule::Action(Action::Allow)
            } else {
                Rule::Permissions(self.permissions.clone())
            },
            jwt: None,
            is_audit: false,
            description: self.reason.clone(),
            precedence: precedence(&self.from, &self.to),
            legacy: None,
            grant: Some(Box::new(GrantId { name: self.name.clone(), end: self.end() })),
            create_index,
            modify_index,
        }
    }
}

impl Kind {
    /// The destination whose callers the entry with this name allows or denies; `None` for other kinds than
    /// `service-intentions` and `grant`.
    #[must_use]
    pub fn destination(self, name: &str) -> Option<ServiceName> {
        let of_grant = (self == Self::Grant).then(|| Grant::split_name(name).0);
        of_grant.or((self == Self::ServiceIntentions).then_some(name)).map(ServiceName::from)
    }
}

impl Entry for Grant {
    fn normalize(&mut self) {
        if !self.name.starts_with(&Self::name_of(&self.to, "")) {
            self.name = Self::name_of(&self.to, namespace::split(&self.name).1);
        }
        if let Ok(end) = self.until.parse::<jiff::Timestamp>() {
            self.until = format!("{end:.0}");
        }
        for method in self
            .permissions
            .iter_mut()
            .filter_map(|permission| permission.http.as_mut())
            .flat_map(|http| &mut http.methods)
        {
            method.make_ascii_uppercase();
        }
    }

    fn level(&self) -> u32 {
        GRANTS
    }

    fn validate(&self, faults: &mut Faults) {
        // The stored name is the destination followed by the ID that the user has chosen.
        let id = self.name.strip_prefix(&Self::name_of(&self.to, "")).unwrap_or_default();
        if !(1..=128).contains(&id.len())
            || !id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        {
            faults.add("Name", format!("must have 1 to 128 letters, digits, '-' or '_', not {id:?}"));
        }

        if self.from.is_empty() || self.from.has_partial_wildcard() {
            faults.add("From", "must be the name of a service, or '*'");
        }
        if self.to.is_empty() || self.to.as_str().contains('*') {
            faults.add("To", "must be the name of one service");
        }
        if self.until.parse::<jiff::Timestamp>().is_err() {
            faults.add("Until", format!("must be a time such as \"2030-01-31T14:00:00Z\", not {:?}", self.until));
        }
        if self.reason.len() > REASON_BYTES_MAX || self.reason.contains(char::is_control) {
            faults.add("Reason", format!("must be one line of at most {REASON_BYTES_MAX} bytes"));
        }

        // The permissions of an oversized grant are not checked one by one.
        let bytes = weft_codec::json::to_vec(&(&self.from, &self.to, &self.permissions)).map_or(0, |json| json.len());
        if self.permissions.len() > PERMISSIONS_MAX || bytes > BYTES_MAX {
            let limit =
                format!("must have at most {PERMISSIONS_MAX} items, and with From and To at most {BYTES_MAX} bytes");
            return faults.add("Permissions", limit);
        }
        for (position, permission) in self.permissions.iter().enumerate() {
            validate_permission(permission, &format!("Permissions[{position}]"), faults);
        }
    }
}

fn validate_permission(permission: &Permission, place: &str, faults: &mut Faults) {
    if permission.has_additions() {
        let field = if permission.audit { "Audit" } else { "JWT" };
        return faults.add(format!("{place}.{field}"), "is not supported in a grant");
    }
    if permission.action != Some(Action::Allow) {
        return faults.add(format!("{place}.Action"), "must be 'allow': a grant denies nothing");
    }
    permission.validate(place, faults);
    if !faults.0.is_empty() {
        return;
    }

    let Some(http) = &permission.http else { return };
    http.validate(&format!("{place}.HTTP"), faults);
    let patterns = http.header.iter().map(|header| &header.regex).chain([&http.path_regex]);
    for pattern in patterns.filter(|pattern| re2::translate(pattern).is_none()) {
        faults.add(place, format!("has the regular expression {pattern:?}, which proxies do not support"));
    }
}

/// Why the end of a grant is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GrantEndError {
    #[error("Until: the grant {name:?} has ended at {until}: leave it out, or give it a later end")]
    Passed { name: String, until: String },
    #[error("Until: the grant {name:?} must end within {DAYS_MAX} days, not at {until}")]
    TooLate { name: String, until: String },
}

crate::into_message!(GrantEndError);
