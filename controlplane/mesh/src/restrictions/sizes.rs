//! The limits on the size of what is written. Stored objects that are larger keep working.

use serde_json::{Map, Value};
use weft_model::catalog::Proxy;
use weft_model::config_entry::{ConfigEntry, ProxyDefaults, ServiceIntentions};
use weft_model::faults::Faults;

const UPSTREAMS_MAX: usize = 2048;

/// The keys of one `Config` map, with those of its nested maps.
const CONFIG_KEYS_MAX: usize = 512;

/// The permissions of one intention, and of all intentions of a destination.
const PERMISSIONS_MAX: usize = 1024;
const ALL_PERMISSIONS_MAX: usize = 4096;

/// With a JWT for the whole entry, the named rule of each permission repeats the earlier permissions.
const PERMISSIONS_WITH_JWT_MAX: usize = 256;

/// Checks the size of a config entry.
///
/// # Errors
/// The parts that are too large, each with its size and its limit.
pub fn check_size(entry: &ConfigEntry) -> Result<(), Faults> {
    let mut faults = Faults::default();
    if let Some(defaults) = entry.document::<ProxyDefaults>() {
        limit("Config", keys(&defaults.config), "keys", CONFIG_KEYS_MAX, &mut faults);
    }
    if let Some(intentions) = entry.document::<ServiceIntentions>() {
        let most = if intentions.jwt.is_some() { PERMISSIONS_WITH_JWT_MAX } else { PERMISSIONS_MAX };
        let counts = intentions.sources.iter().map(|source| source.permissions.len());
        for (position, count) in counts.clone().enumerate() {
            limit(&format!("Sources[{position}].Permissions"), count, "items", most, &mut faults);
        }
        limit("Sources", counts.sum(), "permissions", ALL_PERMISSIONS_MAX, &mut faults);
    }
    faults.into_result()
}

pub(super) fn of_proxy(proxy: &Proxy, faults: &mut Faults) {
    limit("Proxy.Upstreams", proxy.upstreams.len(), "items", UPSTREAMS_MAX, faults);
    limit("Proxy.Config", keys(&proxy.config), "keys", CONFIG_KEYS_MAX, faults);
    for (position, upstream) in proxy.upstreams.iter().enumerate() {
        limit(&format!("Proxy.Upstreams[{position}].Config"), keys(&upstream.config), "keys", CONFIG_KEYS_MAX, faults);
    }
}

fn keys(config: &Map<String, Value>) -> usize {
    config.len() + config.values().filter_map(Value::as_object).map(keys).sum::<usize>()
}

fn limit(field: &str, count: usize, unit: &str, most: usize, faults: &mut Faults) {
    if count > most {
        faults.add(field, format!("has {count} {unit}, but at most {most} are allowed"));
    }
}
