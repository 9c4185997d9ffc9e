//! `weft tap` and `weft top`: the requests of a service while they happen.

mod feed;
mod top;

use serde_json::Value;

use crate::env::Env;
use crate::failure::CommandResult;
use crate::figures;
use crate::output::{self, Format, FormatFlag, plain, printable};
use feed::{FeedFlags, status_line};
pub(crate) use top::Top;

/// Stream the HTTP requests that the proxies of a service receive and send
///
/// Prints one line for each finished request, with its time in UTC. Queries, headers and bodies are never shown. The
/// command needs service:write for the service, and ends after ten minutes.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft tap api
  weft tap api --from web --path /orders --status 5xx
  weft tap api --duration 10s --format json")]
pub(crate) struct Tap {
    #[command(flatten)]
    feed: FeedFlags,
    /// The maximum number of requests per second, up to 1000
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    max_rps: u16,
    #[command(flatten)]
    format: FormatFlag,
}

impl Tap {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let print = |event: Value| match self.format.format {
            Format::Json => output::print_if_read(&event.to_string()),
            Format::Pretty => match status_line(&event) {
                Some(status) => {
                    eprintln!("{status}");
                    Ok(true)
                }
                None => output::print_if_read(&request_line(&event)),
            },
        };
        self.feed.follow(env, self.max_rps, print).await
    }
}

fn request_line(request: &Value) -> String {
    let [time, method, path, details] = ["Time", "Method", "Path", "Details"].map(|key| plain(&request[key]));
    let (from, to, status) = (figures::caller(request), called(request), figures::count(&request["Status"]));
    let why = if request["Rule"].is_string() { format!("refused by {}", figures::rule(request)) } else { details };
    let took = figures::latency(&request["Duration"]);
    printable(&format!("{}  {from} → {to}  {method} {path}  {status}  {took}  {why}", time_of_day(&time)))
}

fn called(request: &Value) -> &str {
    request["To"].as_str().unwrap_or("-")
}

/// The time of day with milliseconds in an RFC 3339 time.
fn time_of_day(time: &str) -> String {
    let clock = time.split_once('T').map_or(time, |(_, clock)| clock).trim_end_matches('Z');
    let (seconds, fraction) = clock.split_once('.').unwrap_or((clock, ""));
    format!("{seconds}.{fraction:0<3.3}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_request_is_one_line_without_control_characters() {
        let request = json!({
            "Time": "2026-12-18T12:04:11.3Z", "From": "web", "To": "api", "Method": "GET", "Path": "/a\u{1b}[2J\n",
            "Status": 403, "Duration": 41.2, "Details": "rbac", "Rule": "web~api#0", "Revision": 4182,
        });
        let expected = "12:04:11.300  web → api  GET /a\\u{1b}[2J\\n  403  41ms  refused by web~api#0@4182";
        assert_eq!(request_line(&request), expected);
    }
}
