//! `weft edges`: which service calls which.

use serde_json::{Value, json};

use crate::client::{Client, HttpFlags};
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure};
use crate::figures::{self, CallFlags, rows};
use crate::output::{self, plain};
use crate::view::{View, ViewFlags};

/// Show which services call each other, with requests, errors and latency
///
/// The figures are those that the sidecars of the callers see. Exit code 0 means that nothing is wrong, 2 that at least
/// 5 % of the calls between two services fail or that --refused or --unused has found something,
/// 1 an error.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft edges
  weft edges --to api --window 1h --watch
  weft edges --refused
  weft edges --unused")]
pub(crate) struct Edges {
    /// List the intentions that allow calls but have had none; the default window is 1h
    #[arg(long)]
    unused: bool,
    /// List the callers that proxies have refused, with the rule; the default window is 1h
    #[arg(long, conflicts_with = "unused")]
    refused: bool,
    #[command(flatten)]
    calls: CallFlags,
    #[command(flatten)]
    view: ViewFlags,
    #[command(flatten)]
    http: HttpFlags,
}

const PATH: &str = "/v1/weft/edges";

impl Edges {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        if self.refused {
            return self.view.show(async || self.refused(&client).await).await;
        }
        if self.unused {
            return self.view.show(async || self.unused(&client).await).await;
        }
        self.view.show(async || self.used(&client).await).await
    }

    async fn used(&self, client: &Client) -> Result<View, Failure> {
        let json = self.calls.request(client, PATH).fetch().await.context("Error reading the calls")?;
        let edges = rows(&json["Edges"]);
        let (text, has_fault) = (listing(edges) + &figures::incomplete(&json), edges.iter().any(figures::is_failing));
        Ok(View { json, text, has_fault })
    }

    async fn refused(&self, client: &Client) -> Result<View, Failure> {
        let json =
            self.calls.request(client, "/v1/weft/refusals").fetch().await.context("Error reading the refusals")?;
        let (text, has_fault) =
            (refused_listing(&json) + &figures::unreported(&json), !rows(&json["Pairs"]).is_empty());
        Ok(View { json, text, has_fault })
    }

    async fn unused(&self, client: &Client) -> Result<View, Failure> {
        // Without `from` and `to`, the answer also says which callers report.
        let request = client.get(PATH).param("window", self.calls.window.as_deref().unwrap_or("1h"));
        let answer = request.fetch().await.context("Error reading the calls")?;
        let intentions = client.get("/v1/connect/intentions").fetch().await.context("Error listing intentions")?;
        let is = |wanted: &Option<String>, name: &Value| wanted.as_ref().is_none_or(|wanted| name == wanted.as_str());
        let unused = rows(&intentions).iter().filter(|intention| allows_one_pair(intention)).filter_map(|intention| {
            let (from, to) = (&intention["SourceName"], &intention["DestinationName"]);
            let caller = rows(&answer["Services"]).iter().find(|service| service["Name"] == *from)?;
            let since = caller["ReportingSince"].as_str()?;
            let edges = rows(&answer["Edges"]).iter().filter(|edge| edge["From"] == *from && edge["To"] == *to);
            let last_call = edges.clone().filter_map(|edge| edge["LastCall"].as_str()).max();
            let is_listed = is(&self.calls.from, from) && is(&self.calls.to, to) && !edges.clone().any(is_used);
            is_listed.then(|| json!({ "From": from, "To": to, "LastCall": last_call, "ReportingSince": since }))
        });
        let unused: Vec<Value> = unused.collect();
        let text = unused_listing(&unused, &answer) + &figures::incomplete(&answer);
        let has_fault = !unused.is_empty();
        let json = json!({
            "Window": answer["Window"],
            "Since": answer["Since"],
            "Servers": answer["Servers"],
            "Omitted": answer["Omitted"],
            "Unused": unused,
        });
        Ok(View { json, text, has_fault })
    }
}

/// Whether an intention allows calls between two named services of this cluster.
fn allows_one_pair(intention: &Value) -> bool {
    let allows = |rule: &Value| rule["Action"] == "allow";
    (allows(intention) || rows(&intention["Permissions"]).iter().any(allows))
        && intention["SourceName"] != "*"
        && intention["DestinationName"] != "*"
        && plain(&intention["SourcePeer"]).is_empty()
}

fn is_used(edge: &Value) -> bool {
    ["Requests", "ConnectionsOpened", "Connections", "Errors"].iter().any(|key| edge[key].as_u64() > Some(0))
}

fn listing(edges: &[Value]) -> String {
    if edges.is_empty() {
        return "No calls in the last hour. Sidecars report their calls every five seconds.\n".to_owned();
    }
    let heading = ["From", "To", "Requests/s", "Errors", "p95", "Conns", "Allowed by"].map(str::to_owned);
    let rows = edges.iter().map(|edge| {
        let [from, to, datacenter, peer] = ["From", "To", "Datacenter", "Peer"].map(|key| plain(&edge[key]));
        let to = match (datacenter.as_str(), peer.as_str()) {
            ("", "") => to,
            (datacenter, "") => format!("{to} in {datacenter}"),
            (_, peer) => format!("{to} at peer {peer}"),
        };
        let rule = match edge["Allowed"].as_bool() {
            Some(true) => plain(&edge["AllowedBy"]),
            Some(false) => "(denied)".to_owned(),
            None => "-".to_owned(),
        };
        let (p95, open) = (figures::latency(&edge["P95"]), figures::count(&edge["Connections"]));
        [from, to, figures::rate(edge), figures::errors(edge), p95, open, rule]
    });
    output::table(&std::iter::once(heading).chain(rows).collect::<Vec<_>>())
}

fn refused_listing(answer: &Value) -> String {
    let pairs = rows(&answer["Pairs"]);
    if pairs.is_empty() {
        return "No proxy has reported a refused call.\n".to_owned();
    }
    let heading = ["From", "To", "Tries", "Last", "Rule"].map(str::to_owned);
    let rows = pairs.iter().map(|pair| {
        let last = plain(&pair["Last"]);
        let last = last.split_once('.').map_or(last.clone(), |(seconds, _)| format!("{seconds}Z"));
        [figures::caller(pair), plain(&pair["To"]), plain(&pair["Count"]), last, figures::rule(pair)]
    });
    let table = output::table(&std::iter::once(heading).chain(rows).collect::<Vec<_>>());
    match answer["Omitted"].as_u64().filter(|omitted| *omitted > 0) {
        Some(omitted) => {
            format!("{table}Refusals that are left out, because a server has no room for them: {omitted}\n")
        }
        None => table,
    }
}

fn unused_listing(unused: &[Value], answer: &Value) -> String {
    if unused.is_empty() {
        return "No caller that reports has an unused intention.\n".to_owned();
    }
    let heading = ["From", "To", "Last call", "Caller reports since"].map(str::to_owned);
    let rows = unused.iter().map(|pair| {
        ["From", "To", "LastCall", "ReportingSince"].map(|key| pair[key].as_str().unwrap_or("-").to_owned())
    });
    let table = output::table(&std::iter::once(heading).chain(rows).collect::<Vec<_>>());
    let since = plain(&answer["Since"]);
    format!("{table}Only the calls of this datacenter's proxies since {since} are known.\n")
}
