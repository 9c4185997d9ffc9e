//! Finds the protocol of a service. Discovery chains, proxies, gateways and DNS use this same function.

use super::Entries;
use crate::config_entry::{Kind, PROXY_DEFAULTS_NAME, ProxyDefaults, ServiceDefaults};

/// The protocol of a service in lower case: that of its `service-defaults`, else `Config.protocol` of `proxy-defaults`,
/// else `tcp`.
#[must_use]
pub fn protocol(entries: &dyn Entries, service: &str) -> String {
    set_protocol(entries, service).unwrap_or_else(|| "tcp".to_owned()).to_lowercase()
}

/// The protocol that an entry sets for a service, as written there; `None` if no entry sets one.
#[must_use]
pub fn set_protocol(entries: &dyn Entries, service: &str) -> Option<String> {
    let own = || {
        let entry = entries.entry(Kind::ServiceDefaults, service)?;
        Some(entry.document::<ServiceDefaults>()?.protocol.clone())
    };
    let general = || {
        let entry = entries.entry(Kind::ProxyDefaults, PROXY_DEFAULTS_NAME)?;
        Some(entry.document::<ProxyDefaults>()?.config.get("protocol")?.as_str()?.to_owned())
    };
    let is_set = |protocol: &String| !protocol.is_empty();
    own().filter(is_set).or_else(|| general().filter(is_set))
}
