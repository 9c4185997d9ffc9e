//! Reads the remembered edges for commands, and prints their period and those that a change would refuse.

use std::time::Duration;

use weft_api::wire::remembered::{LossesRow, LostRow, PeriodRow, RememberedAnswer};
use weft_client::Request;
use weft_client::failure::{Context, Failure};
use weft_model::GoDuration;
use weft_model::remembered::{DAY, parse_window};

use crate::changes::time;
use crate::output::{self, printable};

pub(crate) const PATH: &str = "/v1/weft/edges/remembered";

/// The time for which servers keep metrics.
const METRICS_KEPT: Duration = Duration::from_secs(3600);

/// The flag `--window` of a command that reads metrics, remembered edges, or both.
#[derive(Clone, Copy)]
pub(crate) enum Window<'a> {
    /// The cluster's setting decides.
    Default,
    Metrics(&'a str),
    Remembered(&'a str),
}

impl<'a> Window<'a> {
    pub(crate) fn of(flag: Option<&'a str>) -> Self {
        match flag {
            None => Self::Default,
            Some(text) if parse_window(text) > Some(METRICS_KEPT) => Self::Remembered(text),
            Some(text) => Self::Metrics(text),
        }
    }

    /// The window in which to ask for metrics.
    pub(crate) const fn of_metrics(self) -> &'a str {
        match self {
            Self::Metrics(text) => text,
            Self::Default | Self::Remembered(_) => "1h",
        }
    }

    /// Sends a request for [`PATH`]. `None` if only metrics count.
    pub(crate) async fn read(self, request: Request<'_>) -> Result<Option<RememberedAnswer>, Failure> {
        const DOING: &str = "Error reading the remembered edges";
        match self {
            Self::Metrics(_) => Ok(None),
            Self::Remembered(text) => request.param("window", text).read().await.map(Some).context(DOING),
            Self::Default => {
                // An older server does not have the path.
                let Some(answer) = request.send_optional().await.context(DOING)? else { return Ok(None) };
                let answer: RememberedAnswer = answer.read().context(DOING)?;
                Ok(answer.is_default.then_some(answer))
            }
        }
    }
}

/// The lines that say which time was observed, and what may be missing.
pub(crate) fn period(PeriodRow { since, gaps, not_known }: &PeriodRow) -> String {
    let mut lines = vec![match since {
        Some(since) => format!("Observed period: {}, since {}.", rounded(age(since)), time(since)),
        None => "Observed period: none.".to_owned(),
    }];
    lines.extend(
        gaps.iter().map(|[first, last]| format!("No proxy has reported from {} to {}.", time(first), time(last))),
    );
    lines.extend(not_known.iter().map(|reason| format!("Edges may be missing: {reason}")));
    lines.iter().map(|line| printable(line) + "\n").collect()
}

/// The remembered edges that a plan or a trial lists, and their period.
pub(crate) fn losses(losses: Option<&LossesRow>) -> String {
    let Some(LossesRow { period: observed, refused, omitted, .. }) = losses else { return String::new() };
    if refused.is_empty() {
        return period(observed);
    }

    let row = |lost: &LostRow| {
        let verdict = if lost.certain {
            "refused"
        } else if lost.joined {
            "refused unless the caller uses a proxy by now"
        } else {
            "some calls may be refused"
        };
        [format!("  {}", lost.edge), last_call(&lost.last), verdict.to_owned()]
    };
    let table = output::table(&Vec::from_iter(refused.iter().map(row)));
    let more = if *omitted > 0 { format!("  and {omitted} more\n") } else { String::new() };
    format!("Warning: this change affects remembered callers:\n{table}{more}{}", period(observed))
}

/// `last call 21 days ago`.
pub(crate) fn last_call(last: &str) -> String {
    match age(last) {
        // The stored time of an active edge lags.
        age if age < METRICS_KEPT => "last call within an hour".to_owned(),
        age => format!("last call {} ago", rounded(age)),
    }
}

fn rounded(duration: Duration) -> String {
    let seconds = duration.as_secs();
    if duration >= 2 * DAY {
        format!("{} days", seconds / DAY.as_secs())
    } else if duration >= 2 * METRICS_KEPT {
        format!("{} hours", seconds / 3600)
    } else {
        GoDuration::from_secs(seconds).to_string()
    }
}

/// How long ago a time of RFC 3339 was.
pub(crate) fn age(time: &str) -> Duration {
    let then = time.parse::<jiff::Timestamp>().ok();
    then.and_then(|then| jiff::Timestamp::now().duration_since(then).try_into().ok()).unwrap_or_default()
}
