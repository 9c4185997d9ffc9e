//! The key `report_interval_ms` of a proxy's `Config`: how often the proxy reports its calls.

use std::ops::RangeInclusive;

use serde_json::{Map, Value};
use weft_model::catalog::{Service, as_whole_number, setting};
use weft_model::config_entry::{PROXY_DEFAULTS_NAME, ProxyDefaults};
use weft_state::StateView;

use crate::Notice;
use crate::opaque::Opaque;

const KEY: &str = "report_interval_ms";
const VALID_MS: RangeInclusive<u64> = 1000..=60_000;

/// The interval in a `Config` map, in milliseconds.
#[must_use]
pub fn in_config(config: &Map<String, Value>) -> Option<u64> {
    as_whole_number(setting(config, KEY)?).filter(|ms| VALID_MS.contains(ms))
}

/// The interval of a registered proxy, in milliseconds.
#[must_use]
pub fn of_proxy(view: &StateView<'_>, proxy: &Service) -> Option<u64> {
    let general = || in_config(&view.document::<ProxyDefaults>(PROXY_DEFAULTS_NAME)?.config);
    proxy.proxy.as_ref().and_then(|own| in_config(&own.config)).or_else(general)
}

pub(crate) fn check(config: &Opaque<'_>, notices: &mut Vec<Notice>) {
    if let Some(ms) = config.find(KEY).filter(|ms| as_whole_number(ms).is_none_or(|ms| !VALID_MS.contains(&ms))) {
        let (least, most) = VALID_MS.into_inner();
        notices
            .push(config.notice(format!(
                "Config {KEY} is ignored: expected a whole number from {least} to {most}, found {ms}"
            )));
    }
}
