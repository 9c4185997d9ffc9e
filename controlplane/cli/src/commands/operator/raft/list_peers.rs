//! `weft operator raft list-peers`.

use weft_api::wire::operator::RaftAnswer;

use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output::{self, FormatFlag};

/// List the Raft peers, which are the servers of the cluster
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft operator raft list-peers\n  weft operator raft list-peers --stale")]
pub(crate) struct ListPeers {
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

impl ListPeers {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let answer = self.http.client(env)?.get("/v1/operator/raft/configuration").read_json().await;
        let answer = answer.context("Error getting peers: Failed to retrieve raft configuration")?;
        self.format.print(&answer, table)
    }
}

fn table(answer: &RaftAnswer) -> String {
    let heading = ["Node", "ID", "Address", "State", "Voter", "RaftProtocol"].map(str::to_owned);
    let rows = answer.servers.iter().map(|server| {
        let (state, voter) = (if server.leader { "leader" } else { "follower" }, server.voter.to_string());
        [server.node.as_str(), &server.id, &server.address, state, &voter, &server.protocol_version].map(str::to_owned)
    });
    output::table(&std::iter::once(heading).chain(rows).collect::<Vec<_>>())
}
