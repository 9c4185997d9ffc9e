//! `weft datacenter list`.

use serde_json::Value;

use super::OVERVIEW;
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context, DONE};
use crate::output::{self, Format, FormatFlag, plain};

/// List the datacenters with their roles, and what fails between them
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft datacenter list\n  weft datacenter list --datacenter dc2 --format json")]
pub(crate) struct List {
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

impl List {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let overview = self.http.client(env)?.get(OVERVIEW).fetch().await.context("Error listing datacenters")?;
        match self.format.format {
            Format::Json => output::print_json(&overview)?,
            Format::Pretty => output::print(&text(&overview))?,
        }
        Ok(DONE)
    }
}

fn text(overview: &Value) -> String {
    let each = |key: &str| overview[key].as_array().into_iter().flatten();
    let own = [plain(&overview["Datacenter"]), plain(&overview["Role"]), "this one".to_owned(), String::new()];
    let mut rows = vec![["Datacenter", "Role", "Status", "Addresses"].map(str::to_owned), own];
    let mut lines = Vec::new();
    for other in each("Others") {
        let gateways = other["Gateways"].as_array().into_iter().flatten();
        let servers = other["Servers"].as_array().into_iter().flatten().map(|server| &server["Address"]);
        let addresses: Vec<_> = gateways.chain(servers).map(plain).collect();
        let status = if other["Reachable"] == true { "reachable" } else { "unreachable" };
        rows.push([plain(&other["Name"]), plain(&other["Role"]), status.to_owned(), addresses.join(", ")]);
        let error = other["Error"].as_str().filter(|error| !error.is_empty());
        lines.extend(error.map(|error| format!("Problem: {}: {error}", plain(&other["Name"]))));
    }
    lines.extend(each("Problems").map(|problem| format!("Problem: {}", plain(problem))));
    if overview["Role"] == "secondary" {
        if each("Others").all(|other| other["Name"] != overview["Primary"]) {
            lines.push(format!(
                "Problem: the primary {} is not known: restart the servers with a new --primary-token, or with its \
                 address in retry_join_wan",
                plain(&overview["Primary"])
            ));
        }
        lines.push(copy_age(overview));
    }
    if let Some(successor) = overview["Successor"].as_str() {
        lines.push(format!("Datacenter {successor} is being promoted, and writes are refused meanwhile."));
    }
    if overview["SetAside"] != 0 {
        lines.push("The primary has replaced data of this datacenter: see `weft datacenter set-aside`.".to_owned());
    }
    let table = output::table(&rows);
    if lines.is_empty() { table } else { format!("{}\n\n{}", table.trim_end(), lines.join("\n")) }
}

/// How current a secondary's copy of the primary is.
pub(super) fn copy_age(overview: &Value) -> String {
    let primary = plain(&overview["Primary"]);
    match overview["InStepAt"].as_str() {
        Some(time) => format!("The copy of {primary} was complete at {time}."),
        None => format!("The copy of {primary} has not been complete since this server has started."),
    }
}
