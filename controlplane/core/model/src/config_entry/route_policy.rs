//! The filters of an `http-route` that decide about each client: external authorization and a rate limit. Not part of Consul.

use serde::{Deserialize, Serialize};

use super::header_fault;
use super::shared::is_default;
use crate::faults::Faults;
use crate::names::WILDCARD;
use crate::time::GoDuration;

/// The parts of a request that `Path`, `Host` and `SignInURL` can contain.
const VARIABLES: [&str; 6] = ["{method}", "{scheme}", "{authority}", "{host}", "{path}", "{escaped_path}"];

const TEMPLATE_BYTES_MAX: usize = 2048;
const HEADERS_MAX: usize = 64;

/// A service that decides about each request of a rule. While it does not respond, requests get status 503.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteAuthorization {
    /// A service of the mesh with an HTTP protocol. A `grpc` service gets Envoy's checks, unless a path is set.
    pub service: String,
    /// How long the service may take; by default 5s.
    #[serde(skip_serializing_if = "is_default")]
    pub timeout: GoDuration,
    /// Turns on forward authentication: the service gets a GET request for this path, and any status from 200 to 299 allows.
    /// Without it, the service gets the method and the path of the client, and only status 200 allows.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// The text before the client's path, if `Path` is not set.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_prefix: String,
    /// The host that the service receives; by default that of the client's request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// The URL to which clients are redirected if the service answers with status 401.
    #[serde(rename = "SignInURL", skip_serializing_if = "String::is_empty")]
    pub sign_in_url: String,
    /// The headers of an approval that the application receives instead of the client's own. A name may end with `*`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
    /// The headers of an approval that are added to the response, such as `set-cookie`. A name may end with `*`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub client_headers: Vec<String>,
}

/// A limit on the requests of each client address. Each instance of the gateway counts for itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ClientRateLimit {
    /// Equal limits with the same name count requests together; by default the name of the route.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The sustained rate in a second.
    #[serde(skip_serializing_if = "is_default")]
    pub requests_per_second: u32,
    /// The sustained rate in a minute, instead of `RequestsPerSecond`.
    #[serde(skip_serializing_if = "is_default")]
    pub requests_per_minute: u32,
    /// The number of requests that are accepted after a pause; by default the rate.
    #[serde(skip_serializing_if = "is_default")]
    pub requests_max_burst: u32,
}

impl RouteAuthorization {
    /// Whether a field is set that only an HTTP service can obey.
    #[must_use]
    pub fn needs_http(&self) -> bool {
        !self.path.is_empty() || !self.path_prefix.is_empty()
    }

    /// Adds a fault for each invalid field. `place` is the path of this block in its document.
    pub fn validate(&self, place: &str, faults: &mut Faults) {
        if self.service.is_empty() || self.service.contains(WILDCARD) {
            faults.add(format!("{place}.Service"), "must be the name of a service");
        }

        let templates = [
            ("Path", &self.path),
            ("PathPrefix", &self.path_prefix),
            ("Host", &self.host),
            ("SignInURL", &self.sign_in_url),
        ];
        for (field, template) in templates {
            if let Err(why) = check_template(template) {
                faults.add(format!("{place}.{field}"), why);
            }
        }
        self.validate_forms(place, faults);

        for (field, names) in [("Headers", &self.headers), ("ClientHeaders", &self.client_headers)] {
            if names.len() > HEADERS_MAX {
                faults.add(format!("{place}.{field}"), format!("can have at most {HEADERS_MAX} names"));
            }
            for (position, name) in names.iter().enumerate() {
                if let Some(why) = header_fault(name.strip_suffix('*').unwrap_or(name), "") {
                    faults.add(format!("{place}.{field}[{position}]"), format!("is invalid: {why}"));
                }
            }
        }
    }

    fn validate_forms(&self, place: &str, faults: &mut Faults) {
        for (field, path) in [("Path", &self.path), ("PathPrefix", &self.path_prefix)] {
            if !path.is_empty() && !path.starts_with('/') && !path.starts_with("{path}") {
                faults.add(format!("{place}.{field}"), format!("must begin with '/', not {path:?}"));
            }
        }
        if !self.path.is_empty() && !self.path_prefix.is_empty() {
            faults.add(place, "should only contain one of Path or PathPrefix");
        }
        if self.host.contains(['/', '?', '#', '@']) || self.host.contains("path}") {
            faults.add(format!("{place}.Host"), format!("must be a host, not {:?}", self.host));
        }

        let url = &self.sign_in_url;
        if !url.is_empty() && !["/", "http://", "https://", "{scheme}://"].iter().any(|start| url.starts_with(start)) {
            faults.add(format!("{place}.SignInURL"), format!("must be a URL or a path, not {url:?}"));
        }
    }
}

fn check_template(template: &str) -> Result<(), String> {
    if template.len() > TEMPLATE_BYTES_MAX || !template.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("must have at most {TEMPLATE_BYTES_MAX} ASCII characters, without blanks"));
    }

    let constant = VARIABLES.iter().fold(template.to_owned(), |rest, variable| rest.replace(variable, "-"));
    if constant.contains(['{', '}']) {
        return Err(format!("can only contain the variables {}", VARIABLES.join(", ")));
    }
    Ok(())
}

impl ClientRateLimit {
    /// Adds a fault for each invalid field. `place` is the path of this block in its document.
    pub fn validate(&self, place: &str, faults: &mut Faults) {
        if (self.requests_per_second == 0) == (self.requests_per_minute == 0) {
            faults.add(place, "should contain exactly one of RequestsPerSecond or RequestsPerMinute");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_names_the_field_of_the_authorization() {
        let valid = RouteAuthorization {
            service: "login".to_owned(),
            path: "/auth?next={escaped_path}".to_owned(),
            sign_in_url: "{scheme}://{host}/start".to_owned(),
            headers: vec!["x-auth-*".to_owned()],
            ..RouteAuthorization::default()
        };
        let faults_of = |settings: &RouteAuthorization| {
            let mut faults = Faults::default();
            settings.validate("ExtAuthz", &mut faults);
            faults.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
        };
        assert_eq!(faults_of(&valid), "");

        let cases = [
            (RouteAuthorization { path: "/a {path}".to_owned(), ..valid.clone() }, "without blanks"),
            (RouteAuthorization { path: "/{uri}".to_owned(), ..valid.clone() }, "only contain the variables"),
            (RouteAuthorization { path_prefix: "/a".to_owned(), ..valid.clone() }, "one of Path or PathPrefix"),
            (RouteAuthorization { host: "{path}".to_owned(), ..valid.clone() }, "ExtAuthz.Host"),
            (RouteAuthorization { sign_in_url: "{path}".to_owned(), ..valid.clone() }, "ExtAuthz.SignInURL"),
            (RouteAuthorization { headers: vec!["*".to_owned()], ..valid.clone() }, "ExtAuthz.Headers[0]"),
        ];
        for (settings, expected) in cases {
            assert!(faults_of(&settings).contains(expected), "{}", faults_of(&settings));
        }
    }
}
