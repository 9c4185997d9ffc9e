//! `weft ui`.

use weft_client::env::Env;
use weft_client::failure::{CommandResult, DONE};

use crate::kubeconfig::MeshFlags;
use crate::output;

/// Print the address of the web UI; for a cluster of Kubernetes, serve it on this machine, logged in with your rights there
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft ui
  weft ui --context production --namespace shop")]
pub(crate) struct Ui {
    /// Port on 127.0.0.1 for a cluster of Kubernetes [default: a free one]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    #[command(flatten)]
    mesh: MeshFlags,
}

impl Ui {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let connection = self.mesh.connect_at(env, &[], self.port.unwrap_or_default()).await?;
        #[cfg(feature = "k8s")]
        if let Some(forwarder) = &connection.forwarder {
            let stop = weft_client::process::stop_signal()?;
            output::print(&format!("http://{}/ui/#token={}", forwarder.address, forwarder.key.reveal()))?;
            eprintln!("Open this address in a browser. Ctrl-C ends it.");
            stop.await;
            return Ok(DONE);
        }
        let address = connection.client.address();
        output::print(&format!(
            "{}://{}/ui/",
            if address.is_secure() { "https" } else { "http" },
            address.authority()
        ))?;
        Ok(DONE)
    }
}
