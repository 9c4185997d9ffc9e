//! `weft operator autopilot state`.

use std::fmt::Write as _;

use weft_api::wire::operator::StateAnswer;

use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output::{self, FormatFlag, or_empty};

/// Print the state of Autopilot and of each server
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft operator autopilot state\n  weft operator autopilot state --format json")]
pub(crate) struct State {
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

impl State {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let state = self.http.client(env)?.get("/v1/operator/autopilot/state").read_json().await;
        let state = state.context("Error querying Autopilot state")?;
        self.format.print(&state, listing)
    }
}

fn listing(state: &StateAnswer) -> String {
    let mut text = String::new();
    // Writing into a String does not fail.
    for (name, value) in [
        ("Healthy", state.healthy.to_string()),
        ("Failure Tolerance", state.failure_tolerance.to_string()),
        ("Optimistic Failure Tolerance", or_empty(state.optimistic_failure_tolerance)),
        ("Leader", state.leader.clone()),
    ] {
        let _ = writeln!(text, "{:<30}{value}", format!("{name}:"));
    }
    text.push_str("Voters:\n");
    for voter in &state.voters {
        let _ = writeln!(text, "   {voter}");
    }
    text.push_str("Servers:\n");
    for (id, server) in &state.servers {
        let _ = writeln!(text, "   {id}");
        for (name, value) in [
            ("Name", server.name.clone()),
            ("Address", server.address.clone()),
            ("Version", server.version.clone()),
            ("Status", server.status.to_string()),
            ("Node Type", server.node_type.to_string()),
            ("Node Status", server.node_status.to_string()),
            ("Healthy", server.healthy.to_string()),
            ("Last Contact", output::time(&server.last_contact)),
            ("Last Term", server.last_term.to_string()),
            ("Last Index", server.last_index.to_string()),
        ] {
            let _ = writeln!(text, "      {:<17}{value}", format!("{name}:"));
        }
    }
    text
}
