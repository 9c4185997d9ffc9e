//! The configuration and the certificates of gRPC programs without a sidecar.
//!
//! ```text
//! agent ─delta ADS─> relay ─┬─> files: the bootstrap, the leaf and the roots
//!       <──── ACKs ────     └─> programs: ADS on a Unix socket
//! ```

mod cache;
mod certificates;
mod connection;
mod files;
mod java;
mod probes;
mod programs;
mod relay;

use std::path::Path;

use weft_client::failure::{CommandResult, Context, DONE};
use weft_client::process::stop_signal;
use weft_proto::envoy::core::Node;
use weft_proxy_lite::ControlPlane;

use files::Files;
use programs::Programs;
use relay::Relay;

/// Serves the programs that use the directory `path`, until SIGTERM or SIGINT.
pub async fn run(path: &Path, node: Node, control_plane: &ControlPlane) -> CommandResult {
    let unusable = format!("cannot use the directory {} (--state-dir chooses another one)", path.display());
    let files = Files::open(path).context(&unusable)?;
    let socket = files.listen().context(&unusable)?;

    let programs = Programs::new(files.previous_streams());
    let dir = files.dir().to_owned();
    let relay = Relay::new(node, files, programs.clone());

    tokio::select! {
        _ = stop_signal()? => {}
        () = relay.run(control_plane) => {}
        never = probes::run(&programs, &dir) => match never {},
        never = programs.serve(socket) => match never {},
    }
    Ok(DONE)
}
