//! `service-splitter`: divides the requests for a service among services and subsets by weight.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize, Serializer};

use super::Entry;
use super::shared::{is_default, validate_name, validate_partition};
use super::{HeaderModifiers, header_fault};
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::feature::{ENTRY_ADDITIONS, TRAFFIC_FIELDS};
use crate::time::GoDuration;

/// The `service-splitter` config entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceSplitter {
    /// The name of the service.
    pub name: String,
    pub splits: Vec<Split>,
    /// Keeps a caller on the split that its first request got. Not part of Consul.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sticky: Option<Sticky>,
    /// Also divides TCP connections, so that the service needs no HTTP protocol. Not part of Consul.
    #[serde(skip_serializing_if = "is_default")]
    pub connections: bool,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// A target of a `service-splitter`, with its share of the requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Split {
    /// The share of the requests in percent, with at most two decimals.
    #[serde(serialize_with = "percent")]
    pub weight: f64,
    /// The service that gets this share of the requests. Empty means the service of the splitter.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// A subset of the service; by default its default subset.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service_subset: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub partition: String,
    /// Changes to the headers of requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_headers: Option<HeaderModifiers>,
    /// Changes to the headers of responses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_headers: Option<HeaderModifiers>,
}

/// The part of a request that decides about the split, so that equal requests get the same one. Exactly one field is
/// set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Sticky {
    /// Hashes the value of this header.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub header: String,
    /// The caller's proxy sets a cookie that names the split.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookie: Option<StickyCookie>,
    /// Hashes the value of this query parameter.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub query_parameter: String,
    /// Hashes the caller's IP address.
    #[serde(rename = "SourceIP", skip_serializing_if = "is_default")]
    pub source_ip: bool,
}

/// The cookie that names the split of a browser.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct StickyCookie {
    /// The name of the cookie.
    pub name: String,
    /// 0: the cookie ends with the browser's session.
    #[serde(rename = "TTL", skip_serializing_if = "is_default")]
    pub ttl: GoDuration,
    /// Empty: `/`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
}

impl Split {
    /// The share of the requests in hundredths of a percent. Unlike floats, these integers add up exactly.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    #[must_use]
    pub fn hundredths(&self) -> u32 {
        (self.weight.clamp(0.0, 100.0) * 100.0).round() as u32
    }
}

/// Serializes whole numbers without a decimal point, as Go does.
// The parameter is a reference, because serde passes fields by reference. Only values below 1e9 are cast to an integer,
// so the cast does not overflow.
#[allow(clippy::trivially_copy_pass_by_ref, clippy::cast_possible_truncation)]
pub(crate) fn percent<S: Serializer>(weight: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    if weight.fract() == 0.0 && weight.abs() < 1e9 {
        serializer.serialize_i64(*weight as i64)
    } else {
        serializer.serialize_f64(*weight)
    }
}

impl Entry for ServiceSplitter {
    fn normalize(&mut self) {
        for split in &mut self.splits {
            split.weight = (split.weight * 100.0).round() / 100.0;
        }
    }

    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        if self.splits.is_empty() {
            faults.say_at("Splits", "no splits configured");
            return;
        }

        let mut destinations = BTreeSet::new();
        for (position, split) in self.splits.iter().enumerate() {
            validate_split(split, &format!("Splits[{position}]"), faults);

            let service = if split.service.is_empty() { &self.name } else { &split.service };
            // Splits with the same destination can differ in their headers.
            let is_plain = split.request_headers.is_none() && split.response_headers.is_none();
            if self.connections && !is_plain {
                faults.add(format!("Splits[{position}]"), "cannot change headers if Connections is set");
            }
            if is_plain && !destinations.insert((service, &split.service_subset)) {
                faults.say_at(
                    "Splits",
                    format!(
                        "split destination occurs more than once: service={:?}, subset={:?}, namespace={:?}",
                        service, split.service_subset, split.namespace
                    ),
                );
            }
        }

        if let Some(sticky) = &self.sticky {
            sticky.validate(faults);
            if self.connections {
                faults.add("Sticky", "cannot be combined with Connections");
            }
        }

        // Add hundredths of a percent as integers, so that rounding cannot change the sum.
        let sum: u32 = self.splits.iter().map(Split::hundredths).sum();
        if sum != 10_000 {
            let weight = f64::from(sum) / 100.0;
            faults.say_at("Splits", format!("the sum of all split weights must be 100, not {weight:.6}"));
        }
    }

    fn has_additions(&self) -> bool {
        self.sticky.is_some()
    }

    fn level(&self) -> u32 {
        if self.connections {
            return TRAFFIC_FIELDS;
        }
        if self.has_additions() { ENTRY_ADDITIONS } else { 0 }
    }

    fn destinations(&self) -> Vec<&str> {
        self.splits.iter().map(|split| split.service.as_str()).collect()
    }
}

impl Sticky {
    fn validate(&self, faults: &mut Faults) {
        let set = [!self.header.is_empty(), self.cookie.is_some(), !self.query_parameter.is_empty(), self.source_ip];
        if set.into_iter().filter(|is_set| *is_set).count() != 1 {
            faults.add("Sticky", "should contain one of Header, Cookie, QueryParameter, or SourceIP");
        }
        if !self.header.is_empty() && header_fault(&self.header, "").is_some() {
            faults.add("Sticky.Header", format!("{:?} is not a valid header name", self.header));
        }
        let Some(cookie) = &self.cookie else { return };
        if cookie.name.is_empty()
            || !cookie.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        {
            faults.add("Sticky.Cookie.Name", "must consist of letters, digits, '-' and '_'");
        }
        if cookie.path.contains([';', ' ', '%', '\r', '\n']) {
            faults.add("Sticky.Cookie.Path", format!("{:?} is not a valid path", cookie.path));
        }
    }
}

fn validate_split(split: &Split, place: &str, faults: &mut Faults) {
    if !(0.0..=100.0).contains(&split.weight) {
        faults.add(format!("{place}.Weight"), format!("must be between 0 and 100, not {}", split.weight));
    }
    validate_partition(place, &split.partition, faults);

    if let Some(headers) = &split.request_headers {
        headers.validate(&format!("{place}.RequestHeaders"), faults);
    }
    if let Some(headers) = &split.response_headers {
        headers.validate(&format!("{place}.ResponseHeaders"), faults);
    }
}
