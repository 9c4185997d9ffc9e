//! `weft peering read`.

use serde_json::Value;

use super::{meta, texts};
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context, DONE};
use crate::output::{self, Format, FormatFlag};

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
        let peering = client.get(super::path(&self.name)).fetch().await.context("Error reading the peering")?;
        match self.format.format {
            Format::Json => output::print_json(&peering)?,
            Format::Pretty => output::print(&text(&peering))?,
        }
        Ok(DONE)
    }
}

fn text(peering: &Value) -> String {
    let stream = &peering["StreamStatus"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let lines = [
        ("Name", text(&peering["Name"])),
        ("ID", text(&peering["ID"])),
        ("State", text(&peering["State"])),
        ("Last Error", text(&stream["LastError"])),
        ("Deleted At", text(&peering["DeletedAt"])),
        ("Meta", meta(peering)),
        ("Peer Datacenter", text(&peering["Remote"]["Datacenter"])),
        ("Peer ID", text(&peering["PeerID"])),
        ("Peer Server Name", text(&peering["PeerServerName"])),
        ("Peer Server Addresses", texts(&peering["PeerServerAddresses"]).join(", ")),
        ("Imported Services", texts(&stream["ImportedServices"]).join(", ")),
        ("Exported Services", texts(&stream["ExportedServices"]).join(", ")),
        ("Last Heartbeat", text(&stream["LastHeartbeat"])),
        ("Last Send", text(&stream["LastSend"])),
        ("Last Receive", text(&stream["LastReceive"])),
    ];
    let shown = lines.into_iter().filter(|(_, value)| !value.is_empty());
    output::table(&shown.map(|(name, value)| [format!("{name}:"), value]).collect::<Vec<_>>())
}
