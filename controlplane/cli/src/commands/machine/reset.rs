//! `weft machine reset`.

use std::path::PathBuf;

use weft_client::failure::{CommandResult, Failure};
use weft_server::JoinMethod;

use crate::output;

/// Give a cloned machine an identity of its own
///
/// Run this command on the clone, while its client agent is stopped. It deletes the node ID and the credentials that were
/// copied from the original, and keeps the registered services. It also prepares a machine for being saved as an image.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft machine reset --data-dir /var/lib/weft")]
pub(crate) struct Reset {
    /// Data directory of the stopped client agent
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
}

impl Reset {
    pub(super) fn run(&self) -> CommandResult {
        let reset = weft_server::reset_identity(&self.data_dir);
        let method = reset.map_err(|error| Failure::new(format!("Error resetting the machine: {error:#}")))?;

        output::print("This machine gets a new identity when its agent starts.")?;
        output::finish(match method {
            JoinMethod::Token => {
                "It must join again, under a name of its own. A group's token still works. Otherwise replace the file \
                 join.token with the output of `weft machine token --for NEW-NAME --service SERVICE`, naming each of its \
                 services. Then start the agent, and restart the proxies."
            }
            JoinMethod::Configuration => {
                "Give it a host name or node_name of its own, and remove node_id if the configuration sets it. Then start \
                 the agent, and restart the proxies."
            }
        })
    }
}
