//! How often a proxy reports its calls.

use std::time::Duration;

use serde_json::{Map, Value};
use weft_model::catalog::Service;
use weft_model::settings::{REPORT_INTERVAL, ReportInterval, Resolved, Source};
use weft_state::StateView;

/// The chosen interval grows by the default for each such number of proxies, so that the rate of reports stays the same.
const PROXIES_PER_STEP: usize = 2000;

/// The interval of a proxy that is given none.
pub const USUAL_INTERVAL: Duration = Duration::from_millis(ReportInterval::USUAL_MS);

/// The longest interval that a proxy can be given.
pub const LONGEST_INTERVAL: Duration = Duration::from_millis(*ReportInterval::VALID_MS.end());

/// The fixed interval in a `Config` map, in milliseconds.
#[must_use]
pub fn in_config(config: &Map<String, Value>) -> Option<u64> {
    match REPORT_INTERVAL.written_in(config)? {
        ReportInterval::Millis(ms) => Some(ms),
        ReportInterval::Auto => None,
    }
}

/// The interval that the size of the mesh needs; `None` if the usual one is long enough.
#[must_use]
pub fn for_size(view: &StateView<'_>) -> Option<u64> {
    let steps = view.state().proxy_count().div_ceil(PROXIES_PER_STEP) as u64;
    (steps > 1).then(|| (steps * ReportInterval::USUAL_MS).min(*ReportInterval::VALID_MS.end()))
}

/// Like [`of_mesh`], unless a proxy finds the interval in its effective `Config`.
#[must_use]
pub fn chosen(view: &StateView<'_>) -> Option<u64> {
    let setting = view.resolve(&REPORT_INTERVAL);
    if setting.source == Source::ProxyDefaults && setting.value != ReportInterval::Auto {
        return None;
    }
    in_ms(view, setting)
}

/// The interval of the proxies without one of their own, in milliseconds.
#[must_use]
pub fn of_mesh(view: &StateView<'_>) -> Option<u64> {
    in_ms(view, view.resolve(&REPORT_INTERVAL))
}

/// The interval of a registered proxy, in milliseconds. The servers choose no long one for a proxy whose calls a canary or
/// a trial judges.
#[must_use]
pub fn of_proxy(view: &StateView<'_>, proxy: &Service, is_judged: impl FnOnce() -> bool) -> Option<u64> {
    if let Some(own) = proxy.proxy.as_ref().and_then(|proxy| in_config(&proxy.config)) {
        return Some(own);
    }

    let setting = view.resolve(&REPORT_INTERVAL);
    let interval = in_ms(view, setting)?;
    if setting.value == ReportInterval::Auto && is_judged() {
        return None;
    }
    Some(interval)
}

/// `None` if proxies keep the usual interval without being told.
fn in_ms(view: &StateView<'_>, setting: Resolved<ReportInterval>) -> Option<u64> {
    match setting.value {
        ReportInterval::Auto => for_size(view),
        ReportInterval::Millis(ReportInterval::USUAL_MS) if setting.source == Source::Release => None,
        ReportInterval::Millis(ms) => Some(ms),
    }
}
