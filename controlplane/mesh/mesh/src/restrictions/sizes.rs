//! The limits on the size of what is written. Stored objects that are larger keep working.

use serde_json::{Map, Value};
use weft_model::catalog::Proxy;
use weft_model::config_entry::{ConfigEntry, ProxyDefaults, ServiceIntentions, ServiceResolver};
use weft_model::faults::Faults;
use weft_model::filter::count_patterns;
use weft_model::registration::Registration;
use weft_state::StateView;

use crate::authz;

pub const UPSTREAMS_MAX: usize = 2048;

/// The keys of one `Config` map, with those of its nested maps.
const CONFIG_KEYS_MAX: usize = 512;

/// The permissions of one intention, and of all intentions of a destination.
const PERMISSIONS_MAX: usize = 1024;
pub const ALL_PERMISSIONS_MAX: usize = 4096;

/// With a JWT for the whole entry, the named rule of each permission repeats the earlier permissions.
const PERMISSIONS_WITH_JWT_MAX: usize = 256;

/// The conditions in the compiled rules of a destination.
pub const COMPILED_BYTES_MAX: usize = 4 << 20;

/// The regular expressions of one filter, and of the filters of all subsets of a service.
const PATTERNS_MAX: usize = 32;
const ALL_PATTERNS_MAX: usize = 128;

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

        // Measure the compiled rules only if the number of permissions is within its limits.
        if faults.0.is_empty() {
            let unit = "bytes of compiled rules, which repeat the JWT, earlier permissions and the names of sources";
            limit("Sources", authz::compiled_bytes(intentions), unit, COMPILED_BYTES_MAX, &mut faults);
        }
    }

    if let Some(resolver) = entry.document::<ServiceResolver>() {
        let mut pattern_count = 0;
        for (name, subset) in &resolver.subsets {
            pattern_count += of_filter(&format!("Subsets[{name:?}].Filter"), &subset.filter, &mut faults);
        }
        limit("Subsets", pattern_count, "regular expressions", ALL_PATTERNS_MAX, &mut faults);
    }
    faults.into_result()
}

/// Checks the size of the filter in a field or parameter.
///
/// # Errors
/// As [`check_size`].
pub fn check_filter_size(field: &str, filter: &str) -> Result<(), Faults> {
    let mut faults = Faults::default();
    of_filter(field, filter, &mut faults);
    faults.into_result()
}

/// Checks the size of the `Proxy` block of an instance.
///
/// # Errors
/// As [`check_size`].
pub fn check_proxy_size(proxy: &Proxy) -> Result<(), Faults> {
    let mut faults = Faults::default();
    of_proxy(proxy, &mut faults);
    faults.into_result()
}

/// Checks the sizes in a registration of an agent. Agents repeat their registrations, so a `Proxy` block that is stored
/// already may have any size.
///
/// # Errors
/// As [`check_size`].
pub fn check_registration_size(view: &StateView<'_>, registration: &Registration) -> Result<(), Faults> {
    for service in registration.services.iter().map(|registered| &registered.service) {
        if let Some(Err(faults)) = service.proxy.as_deref().map(check_proxy_size)
            && view
                .own_service(&registration.node.name, &service.id)
                .is_none_or(|stored| stored.value.proxy != service.proxy)
        {
            return Err(faults);
        }
    }
    Ok(())
}

/// Returns the number of the filter's regular expressions.
fn of_filter(field: &str, filter: &str, faults: &mut Faults) -> usize {
    let count = count_patterns(filter);
    limit(field, count, "regular expressions", PATTERNS_MAX, faults);
    count
}

fn of_proxy(proxy: &Proxy, faults: &mut Faults) {
    limit("Proxy.Upstreams", proxy.upstreams.len(), "items", UPSTREAMS_MAX, faults);
    limit("Proxy.Config", keys(&proxy.config), "keys", CONFIG_KEYS_MAX, faults);
    for (position, upstream) in proxy.upstreams.iter().enumerate() {
        limit(&format!("Proxy.Upstreams[{position}].Config"), keys(&upstream.config), "keys", CONFIG_KEYS_MAX, faults);
    }
}

fn keys(config: &Map<String, Value>) -> usize {
    config.len() + config.values().map(nested_keys).sum::<usize>()
}

fn nested_keys(value: &Value) -> usize {
    value.as_object().map_or_else(|| value.as_array().into_iter().flatten().map(nested_keys).sum(), keys)
}

fn limit(field: &str, count: usize, unit: &str, most: usize, faults: &mut Faults) {
    if count > most {
        faults.add(field, format!("has {count} {unit}, but at most {most} are allowed"));
    }
}
