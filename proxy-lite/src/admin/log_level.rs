//! The admin page `/logging`: the log level of the proxy, which can be changed while the proxy runs.

use std::error::Error;

use http::StatusCode;
use tracing::level_filters::LevelFilter;

use super::pages::Answer;
use super::query::Query;

/// The function that sets the log level of the process.
pub type SetLogLevel = Box<dyn Fn(LevelFilter) -> Result<(), Box<dyn Error>> + Send + Sync>;

/// Envoy's names for log levels.
const LEVELS: [(&str, LevelFilter); 9] = [
    ("trace", LevelFilter::TRACE),
    ("debug", LevelFilter::DEBUG),
    ("info", LevelFilter::INFO),
    ("warning", LevelFilter::WARN),
    ("warn", LevelFilter::WARN),
    ("error", LevelFilter::ERROR),
    ("critical", LevelFilter::ERROR),
    ("err", LevelFilter::ERROR),
    ("off", LevelFilter::OFF),
];

/// Shows the log level, and first changes it if the query string has a `level`.
pub(super) fn answer(set: Option<&SetLogLevel>, query: &Query<'_>) -> Answer {
    if let Some(wanted) = query.get("level") {
        let Some((_, level)) = LEVELS.iter().find(|(name, _)| *name == wanted) else {
            let names: Vec<_> = LEVELS.iter().map(|(name, _)| *name).collect();
            let text = format!("{wanted:?} is not a level; expected one of {}\n", names.join(", "));
            return Answer::refused(StatusCode::BAD_REQUEST, text);
        };

        let changed = match set {
            Some(set) => set(*level),
            None => Err("this process does not support it".into()),
        };
        if let Err(error) = changed {
            let text = format!("the log level cannot be changed: {error}\n");
            return Answer::refused(StatusCode::INTERNAL_SERVER_ERROR, text);
        }
    } else if let Some((name, _)) = query.first() {
        // In Envoy, any other parameter of `/logging` is the name of one of many loggers, each with a level of its own.
        let text = format!("{name:?} is not supported; this proxy has one log: use ?level=debug\n");
        return Answer::refused(StatusCode::BAD_REQUEST, text);
    }

    Answer::text(format!("active loggers:\n  weft: {}\n", name(LevelFilter::current())))
}

pub(super) fn name(level: LevelFilter) -> &'static str {
    LEVELS.iter().find(|(_, known)| *known == level).map_or("off", |(name, _)| name)
}
