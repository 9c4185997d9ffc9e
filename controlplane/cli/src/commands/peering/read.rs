//! `weft peering read`.

use weft_api::wire::peering::PeeringRow;

use super::meta;
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output::{self, FormatFlag, joined};

/// Show a peering with the state of its stream
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft peering read --name west")]
pub(crate) struct Read {
    /// This cluster's name for the peer
    #[arg(long, value_name = "NAME")]
    name: String,
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

impl Read {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let peering = client.get(super::path(&self.name)).read_json().await.context("Error reading the peering")?;
        self.format.print(&peering, text)
    }
}

fn text(peering: &PeeringRow) -> String {
    let stream = &peering.stream_status;
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let lines = [
        ("Name", peering.name.clone()),
        ("ID", peering.id.clone()),
        ("State", peering.state.to_string()),
        ("Last Error", text(&stream.last_error)),
        ("Deleted At", text(&peering.deleted_at)),
        ("Meta", meta(peering)),
        ("Peer Datacenter", peering.remote.datacenter.to_string()),
        ("Peer ID", text(&peering.peer_id)),
        ("Peer Server Name", text(&peering.peer_server_name)),
        ("Peer Server Addresses", peering.peer_server_addresses.join(", ")),
        ("Imported Services", joined(&stream.imported_services, ", ")),
        ("Exported Services", joined(&stream.exported_services, ", ")),
        ("Last Heartbeat", text(&stream.last_heartbeat)),
        ("Last Send", text(&stream.last_send)),
        ("Last Receive", text(&stream.last_receive)),
    ];
    let shown = lines.into_iter().filter(|(_, value)| !value.is_empty());
    output::table(&shown.map(|(name, value)| [format!("{name}:"), value]).collect::<Vec<_>>())
}
