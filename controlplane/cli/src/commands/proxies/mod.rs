//! `weft proxies`: whether the proxies of all servers have their configuration.

mod registered;
mod streams;

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};
use weft_model::GoDuration;

use crate::client::{Client, HttpFlags, Request};
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure};
use crate::figures::{self, rows};
use crate::view::{View, ViewFlags};
use crate::wait;

/// Show whether each proxy has accepted its configuration
///
/// The state "in step" means that the proxy has accepted all resources, "waiting" that it has not answered yet,
/// "refused" that it has rejected resources (NACK), and "away" that it is registered but connected to no server. A
/// rejection is shown with the proxy's error message, and the proxy keeps its previous configuration. A notice names a
/// setting that has no effect, or a different one than requested. Requests are sent only to proxies whose health is
/// passing or warning.
///
/// With --all or --lagging, exit code 2 means that a proxy lags; with --wait, that the time is over. Without these
/// flags, the list has the connected proxies, and --format json prints those of one server.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft proxies
  weft proxies --detailed
  weft proxies --all --format json
  weft proxies --lagging --watch
  weft proxies --wait 0 --service api     # until the newest change is in force on all proxies of api")]
pub(crate) struct Proxies {
    /// Show the state of each type of xDS resource
    #[arg(long, conflicts_with_all = ["all", "lagging", "wait", "service"])]
    detailed: bool,
    /// List all registered proxies, and on how many the newest change of intentions or config entries is in force
    #[arg(long)]
    all: bool,
    /// Like --all, but list only the proxies that are not in step
    #[arg(long)]
    lagging: bool,
    /// Wait until the change with this index is in force on all registered proxies; 0 is the newest change
    #[arg(long, value_name = "INDEX", conflicts_with = "watch")]
    wait: Option<u64>,
    /// How long --wait waits at most
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = GoDuration::parse)]
    timeout: GoDuration,
    /// Like --all, but list only the proxies of this service
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    #[command(flatten)]
    view: ViewFlags,
    #[command(flatten)]
    http: HttpFlags,
}

const PATH: &str = "/v1/weft/proxies";
const FAILED: &str = "Error listing proxies";

/// The pause between two requests of `--wait`.
const POLL: Duration = Duration::from_millis(250);

impl Proxies {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let read = async || match self.wait {
            Some(index) => self.wait_for(&client, index).await,
            None if self.all || self.lagging || self.service.is_some() => {
                Ok(registered::view(self.fetch(client.get(PATH)).await?, self.lagging))
            }
            None => self.connected(&client).await,
        };
        self.view.show(read).await
    }

    async fn fetch(&self, request: Request<'_>) -> Result<Value, Failure> {
        all(request.param_if("service", self.service.as_deref())).await
    }

    async fn connected(&self, client: &Client) -> Result<View, Failure> {
        let mut request = client.get(PATH);
        if !self.view.is_json() {
            // With `stale`, the list does not need a leader.
            request = request.param("all", "").param("detailed", "").param("stale", "");
        }
        let json = request.fetch().await.context(FAILED)?;
        let proxies = rows(&json["Proxies"]);
        // Older agents ignore `all`, and list their own streams.
        let records: Vec<_> =
            rows(&json).iter().chain(proxies.iter().flat_map(|proxy| rows(&proxy["Streams"]))).cloned().collect();
        let mut text = streams::listing(&records, self.detailed) + &figures::incomplete(&json);
        let away = proxies.iter().filter(|proxy| proxy["State"] == "away").count();
        if away > 0 {
            text +=
                &format!("Registered proxies that are not connected: {away}. \"weft proxies --lagging\" lists them.\n");
        }
        Ok(View { json, text, has_fault: false })
    }

    /// Asks until a change is in force everywhere, or the time is over.
    async fn wait_for(&self, client: &Client, mut index: u64) -> Result<View, Failure> {
        let begun = Instant::now();
        loop {
            let json = self.fetch(client.get(PATH).param("index", &index.to_string())).await?;
            index = json["Revision"].as_u64().unwrap_or(index);
            let lacking: Vec<_> = rows(&json["Proxies"]).iter().filter(|proxy| proxy["InForce"] != true).collect();
            // With a mistyped service or without a token, the list is empty, which must not count as done.
            let has_fault = !lacking.is_empty() || json["Total"] == 0;
            if lacking.is_empty() || begun.elapsed() >= self.timeout.0 {
                let view = View { has_fault, ..registered::view(json, true) };
                return self.with_other_datacenters(client, view, index, begun).await;
            }
            sleep(POLL).await;
        }
    }

    /// Once a change is in force here, waits for the proxies that it concerns in the other datacenters.
    async fn with_other_datacenters(
        &self,
        client: &Client,
        mut view: View,
        index: u64,
        begun: Instant,
    ) -> Result<View, Failure> {
        if view.has_fault || index == 0 || self.service.is_some() || figures::other_datacenters(&view.json).is_none() {
            return Ok(view);
        }
        let report = wait::report(client, (index, index), self.timeout.0.saturating_sub(begun.elapsed())).await;
        let report = report.context("Error asking the other datacenters")?;
        view.has_fault = report["Complete"] != true;
        view.text += &match view.has_fault {
            true => format!("Not confirmed:\n{}{}", wait::open_proxies(&report), wait::unreported_datacenters(&report)),
            false => "The other datacenters have confirmed it for the proxies that it concerns.\n".to_owned(),
        };
        view.json["Federation"] = report;
        Ok(view)
    }
}

/// Sends a request for the list of all registered proxies.
async fn all(request: Request<'_>) -> Result<Value, Failure> {
    let json = request.param("all", "").fetch().await.context(FAILED)?;
    match json.is_object() {
        true => Ok(json),
        false => Err(Failure::new(format!("{FAILED}: this server lists only its own proxies; upgrade it"))),
    }
}

/// The row of the proxy with this ID, or else of the only proxy of the service with this name.
pub(crate) async fn find(client: &Client, name: &str, node: Option<&str>) -> Result<Value, Failure> {
    let json = all(client.get(PATH)).await?;
    let is_on_node = |proxy: &&Value| {
        node.is_none_or(|node| proxy["Node"].as_str().is_some_and(|own| own.eq_ignore_ascii_case(node)))
    };
    let with = |key: &str| {
        rows(&json["Proxies"]).iter().filter(is_on_node).filter(|proxy| proxy[key] == name).collect::<Vec<_>>()
    };
    let found = Some(with("ID")).filter(|found| !found.is_empty()).unwrap_or_else(|| with("Service"));
    match found[..] {
        [proxy] => Ok(proxy.clone()),
        [] => Err(Failure::new(format!(
            "No proxy with the ID or the service {name:?} is registered{}, or the token may not read it. \"weft proxies --all\" lists the proxies.",
            node.map(|node| format!(" on the node {node:?}")).unwrap_or_default()
        ))),
        [first, ..] => Err(Failure::new(format!(
            "{} proxies match {name:?}, such as {} on the node {}: give the ID and --node",
            found.len(),
            first["ID"],
            first["Node"]
        ))),
    }
}
