//! The annotations of ingress-nginx that tell clients apart: rate limits and affinity.

use weft_model::GoDuration;
use weft_model::config_entry::{ClientRateLimit, HashField, HashPolicy};

use super::values::{Invalid, Values, number, seconds};
use crate::gateway_api::rule::cookie_affinity;

const BURST_MULTIPLIER: u32 = 5;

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
