//! The flags `--wait` and `--cut` of commands that write policy.
//!
//! The command writes first, and then asks `/v1/weft/changes/N`. Unlike the write, a client agent can repeat this request
//! with another server.

use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;
use weft_model::GoDuration;

use crate::client::Client;
use crate::failure::{CommandResult, Context, DONE, Failure};
use crate::figures::rows;
use crate::output::{self, Format, plain};
use crate::view::FOUND_FAULT;

/// The flags `--wait` and `--timeout`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct WaitFlags {
    /// Wait until all concerned proxies enforce the change; exit code 2 if some do not
    #[arg(long)]
    pub(crate) wait: bool,
    /// How long --wait waits at most
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = GoDuration::parse)]
    timeout: GoDuration,
}

/// The flag `--cut` of commands that write intentions.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CutFlag {
    /// Then close all open connections and streams to the destination; allowed callers connect again. Implies --wait
    #[arg(long)]
    cut: bool,
}

impl CutFlag {
    pub(crate) fn add_to(&self, client: Client) -> Client {
        client.writing_with("cut", self.cut.then(String::new).as_slice())
    }

    /// Like [`WaitFlags::finish`]. A command that cuts always waits, because a proxy that is open has cut nothing.
    pub(crate) async fn finish(&self, wait: &WaitFlags, client: &Client) -> CommandResult {
        if self.cut && client.changes().cuts.is_empty() {
            let why = "the server is too old, or has failed";
            return Err(Failure::new(format!("Committed, but no connection was cut: {why}")).with_code(FOUND_FAULT));
        }
        WaitFlags { wait: wait.wait || self.cut, ..wait.clone() }.finish(client).await
    }
}

impl WaitFlags {
    /// Ends a command that has written policy through `client`: with `--wait`, waits for the proxies and prints the result.
    pub(crate) async fn finish(&self, client: &Client) -> CommandResult {
        self.finish_in(Format::Pretty, client).await
    }

    /// Like [`Self::finish`], for a command with `--format`.
    pub(crate) async fn finish_in(&self, format: Format, client: &Client) -> CommandResult {
        if !self.wait {
            return Ok(DONE);
        }
        let (changes, begun, mut code) = (client.changes(), Instant::now(), DONE);
        if changes.writes.is_empty() {
            let why = "the server is too old, or this datacenter has not copied the write from its primary yet";
            return Err(Failure::new(format!("Committed, but cannot wait: {why}")).with_code(FOUND_FAULT));
        }
        let writes = changes.writes.into_iter().map(|(index, since)| ("Committed", index, since));
        for (verb, change, since) in writes.chain(changes.cuts.into_iter().map(|index| ("Cut", index, None))) {
            let since = since.map(|index| index.to_string());
            let request = client.get(format!("/v1/weft/changes/{change}")).param_if("since", since.as_deref());
            let report = request.wait(self.timeout.0.saturating_sub(begun.elapsed())).fetch().await;
            let report = report.context(format!("{verb} as {change}, but cannot wait for the proxies"));
            let report = report.map_err(|failure| failure.with_code(FOUND_FAULT))?;
            match format {
                Format::Json => output::print_json(&report)?,
                Format::Pretty => output::print(&describe(verb, &report, begun.elapsed()))?,
            }
            if report["Complete"] != true {
                code = FOUND_FAULT;
            }
        }
        Ok(code)
    }
}

fn describe(verb: &str, report: &Value, took: Duration) -> String {
    let [change, enforced, concerned] = ["Change", "Enforced", "Concerned"].map(|key| &report[key]);
    if concerned == 0 {
        return format!("{verb} as {change}. The change concerns no proxy.");
    }
    let (seconds, open) = (took.as_secs_f64(), open_proxies(report));
    format!("{verb} as {change}. Enforced by {enforced} of {concerned} proxies after {seconds:.2} s.\n{open}")
}

/// One line for each proxy in the report about a change that does not enforce the change.
pub(crate) fn open_proxies(report: &Value) -> String {
    let row = |open: &Value| {
        let [node, proxy, standing, why] = ["Node", "Proxy", "Standing", "Why"].map(|key| plain(&open[key]));
        [format!("  {node}/{proxy}"), standing, why.trim_end().to_owned()]
    };
    let named: Vec<_> = rows(&report["Open"]).iter().map(row).collect();
    let [enforced, concerned] = ["Enforced", "Concerned"].map(|key| report[key].as_u64().unwrap_or_default());
    match concerned.saturating_sub(enforced + named.len() as u64) {
        0 => output::table(&named),
        more => format!("{}  Open proxies that are not named: {more}\n", output::table(&named)),
    }
}
