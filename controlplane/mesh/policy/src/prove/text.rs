//! Assertions and counterexamples as texts for people.

use std::fmt;

use weft_mesh::authz;
use weft_mesh::call::Caller;
use weft_mesh::request::Request;
use weft_model::ServiceName;
use weft_model::config_entry::{Assertion, AssertionMode};

use super::Counterexample;

/// An assertion as text: `* never payments POST /charge* (except checkout)`.
#[must_use]
pub fn statement(Assertion { mode, calls, except_grants }: Assertion<'_>) -> String {
    let word = if mode == AssertionMode::Always { "always" } else { "never" };
    let requests = authz::requests_text(Some(&calls.http()), calls.jwt.as_ref());
    let text = format!("{} {word} {} {requests}", calls.from, calls.to);

    let networks = calls.except_networks.iter().map(String::as_str);
    let except: Vec<_> = calls.except.iter().map(ServiceName::as_str).chain(networks).collect();
    let through = (mode == AssertionMode::NeverThrough).then(|| "also through other services".to_owned());
    let except = (!except.is_empty()).then(|| format!("except {}", except.join(", ")));
    let grants = (except_grants && mode != AssertionMode::Always).then(|| "except by a grant with a reason".to_owned());
    let limits: Vec<_> = through.into_iter().chain(except).chain(grants).collect();
    let limits = if limits.is_empty() { String::new() } else { format!(" ({})", limits.join(", ")) };
    format!("{}{limits}", text.trim_end())
}

/// A call as text: `POST /charge, header x-tenant: blue`.
pub(super) fn call(request: Option<&Request>) -> String {
    let Some(request) = request else { return "any connection".to_owned() };
    let host = (!request.authority.is_empty()).then(|| format!("header host: {}", request.authority.escape_debug()));
    let headers = request.headers.iter().map(|(name, value)| format!("header {name}: {}", value.escape_ascii()));
    let tokens = request.tokens.iter().map(|(provider, claims)| format!("JWT of {provider} with {claims}"));
    let line = format!("{} {}", request.method, request.path.escape_debug());
    [line].into_iter().chain(host).chain(headers).chain(tokens).collect::<Vec<_>>().join(", ")
}

/// Writes the call without its rule: `web -> cart -> payments: POST /charge`.
impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let called: Vec<_> =
            self.via.iter().chain([&self.destination]).map(|name| Caller::own(name).to_string()).collect();
        write!(f, "{} -> {}", self.caller, called.join(" -> "))?;

        let mut details = Vec::new();
        if !self.port.is_empty() {
            details.push(format!("port {}", self.port));
        }
        if let Some((way, target)) = &self.routed {
            details.push(format!("{way} {target}"));
        }
        if !details.is_empty() {
            write!(f, " ({})", details.join(", "))?;
        }

        write!(f, ": {}", call(self.request.as_ref()))?;
        if self.needs_http { f.write_str(", if a sidecar is registered with an HTTP protocol") } else { Ok(()) }
    }
}
