//! The features that several annotations of ingress-nginx describe together: rate limits, affinity, redirects, and the TLS of
//! a host.

use weft_mesh::settings::CIPHERS;
use weft_model::GoDuration;
use weft_model::config_entry::{ClientRateLimit, HashField, HashPolicy, RouteRedirect};

use super::values::{Invalid, Values, literal, number, seconds, switch, url};
use crate::gateway_api::listeners::{CIPHER_SUITES_OPTION, MIN_VERSION_OPTION};
use crate::gateway_api::rule::cookie_affinity;
use crate::kubernetes::{Key, Labels};

const BURST_MULTIPLIER: u32 = 5;

/// What an Ingress demands from the TLS handshakes of all clients of its hosts.
#[derive(Clone, Default, PartialEq)]
pub(super) struct HostTls {
    pub(super) clients: Clients,
    /// The `tls.options` of the host's listener.
    pub(super) options: Labels,
}

#[derive(Clone, Default, PartialEq)]
pub(super) enum Clients {
    #[default]
    Anybody,
    /// The application expects headers about optional certificates, for which weft does not ask.
    Unverified,
    /// Clients need a certificate from the CA in this Secret.
    Verified { ca: Key, passes_certificate: bool },
}

/// With both rates, the lower rate and the lower burst apply.
pub(super) fn rate_limit(values: Values<'_>) -> Result<Option<ClientRateLimit>, Invalid> {
    let per_second = values.read("limit-rps", number)?.filter(|rate| *rate > 0);
    let per_minute = values.read("limit-rpm", number)?.filter(|rate| *rate > 0);
    let multiplier = values.read("limit-burst-multiplier", number)?.filter(|factor| *factor > 0);

    let rates = [per_second.map(|rate| rate.saturating_mul(60)), per_minute];
    let Some(requests_per_minute) = rates.into_iter().flatten().min() else { return Ok(None) };
    let lowest = [per_second, per_minute].into_iter().flatten().min().unwrap_or_default();

    Ok(Some(ClientRateLimit {
        name: format!("Ingress {}", values.0.key()),
        requests_per_second: 0,
        requests_per_minute,
        // nginx's burst is the number of requests beyond the first.
        requests_max_burst: lowest.saturating_mul(multiplier.unwrap_or(BURST_MULTIPLIER)).saturating_add(1),
    }))
}

/// An error means that requests are balanced over all pods, which restricts nothing.
pub(super) fn affinity(values: Values<'_>) -> Result<Option<HashPolicy>, Invalid> {
    if values.text("affinity") != Some("cookie") {
        return values.read("upstream-hash-by", hashed_variable);
    }

    let name = values.text("session-cookie-name").unwrap_or("INGRESSCOOKIE");
    let path = values.text("session-cookie-path").unwrap_or("/");
    let lifetime = values.read("session-cookie-max-age", seconds)?.or(values.read("session-cookie-expires", seconds)?);
    let policy = cookie_affinity(name, path, GoDuration::from_secs(lifetime.unwrap_or_default().into()));
    policy.map(Some).map_err(|why| Invalid { name: "affinity", why: format!("is invalid: {why}") })
}

fn hashed_variable(value: &str) -> Result<HashPolicy, String> {
    let hashing = |field, name: &str| Ok(HashPolicy { field, field_value: name.to_owned(), ..HashPolicy::default() });
    let is_name = |name: &&str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let variable = value.strip_prefix('$').filter(is_name).unwrap_or_default();

    match variable.split_once('_') {
        Some(("remote", "addr") | ("binary", "remote_addr")) => {
            Ok(HashPolicy { source_ip: true, ..Default::default() })
        }
        Some(("request", "uri")) => hashing(HashField::Header, ":path"),
        Some(("http", name)) if !name.is_empty() => hashing(HashField::Header, &name.replace('_', "-")),
        Some(("cookie", name)) if !name.is_empty() => hashing(HashField::Cookie, name),
        Some(("arg", name)) if !name.is_empty() => hashing(HashField::QueryParameter, name),
        _ => Err("can only name the client's address, the URI, a header, a cookie or an argument".to_owned()),
    }
}

pub(super) fn redirect(values: Values<'_>) -> Result<Option<RouteRedirect>, Invalid> {
    let kinds =
        [("temporal-redirect", "temporal-redirect-code", 302), ("permanent-redirect", "permanent-redirect-code", 301)];
    for (name, code, default) in kinds {
        if let Some(redirect) = values.read(name, redirect_to)? {
            return Ok(Some(RouteRedirect { status: values.read(code, number)?.unwrap_or(default), ..redirect }));
        }
    }
    Ok(None)
}

fn redirect_to(value: &str) -> Result<RouteRedirect, String> {
    let keeps_path = value.ends_with("$request_uri");
    let target = url(&literal(value.strip_suffix("$request_uri").unwrap_or(value))?)?;
    if target.path.contains(['?', '#']) || (keeps_path && !target.path.is_empty()) {
        return Err("must be a URL without a query, or a host with $request_uri".to_owned());
    }

    Ok(RouteRedirect {
        scheme: if target.is_https { "https" } else { "http" }.to_owned(),
        host: target.host,
        port: target.port.unwrap_or_default(),
        path: if target.path.is_empty() && !keeps_path { "/".to_owned() } else { target.path },
        strip_query: !keeps_path,
        ..RouteRedirect::default()
    })
}

/// `differences` gets what works differently than in ingress-nginx.
pub(super) fn host_tls(values: Values<'_>, differences: &mut Vec<Invalid>) -> Result<HostTls, Invalid> {
    let mut tls = HostTls { clients: clients(values)?, ..HostTls::default() };
    if tls.clients == Clients::Unverified {
        let why = "is optional, so clients are not asked for certificates".to_owned();
        differences.push(Invalid { name: "auth-tls-verify-client", why });
    }

    if let Some(listed) = values.text("ssl-ciphers") {
        let suites = cipher_suites(listed);
        if suites.is_empty() {
            let why = "is not a list of supported names, so the host requires TLS 1.3".to_owned();
            differences.push(Invalid { name: "ssl-ciphers", why });
            tls.options.insert(MIN_VERSION_OPTION.to_owned(), "TLSv1_3".to_owned());
        } else {
            tls.options.insert(CIPHER_SUITES_OPTION.to_owned(), suites.join(","));
        }
    }
    Ok(tls)
}

fn clients(values: Values<'_>) -> Result<Clients, Invalid> {
    let namespace = values.0.namespace();
    let own_secret = |value: &str| match value.split_once('/').unwrap_or((namespace, value)) {
        (of, name) if of == namespace && !name.is_empty() => Ok(Key::new(namespace, name)),
        _ => Err(format!("must name a Secret of the namespace {namespace}")),
    };
    let Some(ca) = values.read("auth-tls-secret", own_secret)? else { return Ok(Clients::Anybody) };

    let passes_certificate = values.read("auth-tls-pass-certificate-to-upstream", switch)?.unwrap_or_default();
    Ok(match values.text("auth-tls-verify-client") {
        Some("off" | "optional" | "optional_no_ca") => Clients::Unverified,
        // ingress-nginx, too, takes any other value for `on`.
        Some(_) | None => Clients::Verified { ca, passes_certificate },
    })
}

/// The supported suites that a list in OpenSSL's form certainly allows. It could exclude any of them by `!` or `-`.
fn cipher_suites(listed: &str) -> Vec<&'static str> {
    let names: Vec<_> = listed.split([':', ',', ' ']).collect();
    if names.iter().any(|name| name.starts_with(['!', '-', '@'])) {
        return Vec::new();
    }
    CIPHERS.iter().filter(|(_, of_openssl)| names.contains(of_openssl)).map(|(suite, _)| *suite).collect()
}
