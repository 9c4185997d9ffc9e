//! `weft troubleshoot upstreams`.

use serde_json::Value;

use super::SidecarFlags;
use crate::client::HttpFlags;
use crate::commands::proxy::resources;
use crate::env::Env;
use crate::failure::CommandResult;
use crate::figures::rows;
use crate::output::{self, plain};
use crate::view::{View, ViewFlags};

/// List the upstreams of a sidecar, with the IDs and addresses for "weft troubleshoot proxy"
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft troubleshoot upstreams --envoy-admin-endpoint 127.0.0.1:19001
  weft troubleshoot upstreams --proxy-id web")]
pub(crate) struct Upstreams {
    #[command(flatten)]
    sidecar: SidecarFlags,
    #[command(flatten)]
    view: ViewFlags,
    #[command(flatten)]
    http: HttpFlags,
}

impl Upstreams {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let sidecar = self.sidecar.find(&client, env).await?;
        let read = async || {
            let json = resources(&client, &sidecar.row, false).await?["Upstreams"].take();
            Ok(View { text: listing(rows(&json)), json, has_fault: false })
        };
        self.view.show(read).await
    }
}

fn listing(upstreams: &[Value]) -> String {
    if upstreams.is_empty() {
        return "The proxy has no upstreams. A transparent proxy has those that intentions allow it to call.\n"
            .to_owned();
    }
    let heading = ["Upstream", "Listener", "IPs"].map(str::to_owned);
    let lines = upstreams.iter().map(|upstream| {
        let ips: Vec<_> = rows(&upstream["IPs"]).iter().map(plain).collect();
        [plain(&upstream["ID"]), plain(&upstream["Listener"]), ips.join(" ")]
    });
    output::table(&std::iter::once(heading).chain(lines).collect::<Vec<_>>())
}
