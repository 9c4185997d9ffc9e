//! The key `report_interval_ms` of a proxy's `Config`: how often the proxy reports its calls.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::{Map, Value};
use weft_model::catalog::{Service, as_whole_number, setting};
use weft_model::config_entry::{PROXY_DEFAULTS_NAME, ProxyDefaults};
use weft_model::feature::CHOSEN_REPORT_INTERVAL;
use weft_state::StateView;

use crate::Notice;
use crate::opaque::Opaque;

pub const KEY: &str = "report_interval_ms";
const VALID_MS: RangeInclusive<u64> = 1000..=LONGEST_INTERVAL.as_secs() * 1000;

/// The value in `proxy-defaults` with which the servers choose the interval.
const AUTO: &str = "auto";

/// The chosen interval grows by the default for each such number of proxies, so that the rate of reports stays the same.
const PROXIES_PER_STEP: usize = 2000;

/// The interval of a proxy that has no setting: Envoy's default.
pub const USUAL_INTERVAL: Duration = Duration::from_secs(5);

/// The longest interval that a proxy can be given.
pub const LONGEST_INTERVAL: Duration = Duration::from_mins(1);

/// The interval in a `Config` map, in milliseconds.
#[must_use]
pub fn in_config(config: &Map<String, Value>) -> Option<u64> {
    as_whole_number(setting(config, KEY)?).filter(|ms| VALID_MS.contains(ms))
}

/// Whether a `Config` map leaves the interval to the servers; `None` if the map has no valid value.
fn is_auto(config: &Map<String, Value>) -> Option<bool> {
    in_config(config).map(|_| false).or((setting(config, KEY)? == AUTO).then_some(true))
}

fn general<'a>(view: &StateView<'a>) -> Option<&'a Map<String, Value>> {
    view.document::<ProxyDefaults>(PROXY_DEFAULTS_NAME).map(|all| &all.config)
}

/// The interval that the size of the mesh needs; `None` if the default is long enough.
#[must_use]
pub fn for_size(view: &StateView<'_>) -> Option<u64> {
    let steps = view.state().proxy_count().div_ceil(PROXIES_PER_STEP) as u64;
    (steps > 1).then(|| (steps * USUAL_INTERVAL.as_secs() * 1000).min(*VALID_MS.end()))
}

/// Like [`for_size`], if the servers choose the interval of the whole mesh.
#[must_use]
pub fn chosen(view: &StateView<'_>) -> Option<u64> {
    let is_chosen = general(view).and_then(is_auto).unwrap_or(view.state().first_level() >= CHOSEN_REPORT_INTERVAL);
    for_size(view).filter(|_| is_chosen)
}

/// The interval of the proxies without one of their own, in milliseconds.
#[must_use]
pub fn of_mesh(view: &StateView<'_>) -> Option<u64> {
    general(view).and_then(in_config).or_else(|| chosen(view))
}

/// The interval of a registered proxy, in milliseconds. The servers choose no long one for a proxy whose calls a canary or
/// a trial judges.
#[must_use]
pub fn of_proxy(view: &StateView<'_>, proxy: &Service, is_judged: impl FnOnce() -> bool) -> Option<u64> {
    let own = proxy.proxy.as_ref().and_then(|own| in_config(&own.config));
    own.or_else(|| general(view).and_then(in_config)).or_else(|| chosen(view).filter(|_| !is_judged()))
}

/// `is_general`: the map is that of `proxy-defaults`.
pub(crate) fn check(config: &Opaque<'_>, is_general: bool, notices: &mut Vec<Notice>) {
    let is_valid =
        |ms: &&Value| (is_general && **ms == AUTO) || as_whole_number(ms).is_some_and(|ms| VALID_MS.contains(&ms));
    let Some(ms) = config.find(KEY).filter(|ms| !is_valid(ms)) else { return };
    let (least, most) = VALID_MS.into_inner();
    let expected = format!("a whole number from {least} to {most}, or {AUTO:?} in proxy-defaults");
    notices.push(config.notice(format!("Config {KEY} is ignored: expected {expected}, found {ms}")));
}
