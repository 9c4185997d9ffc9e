//! Keeps the parts of a gateway's configuration current that do not come from the control plane: the certificates in
//! files, and the addresses of host names.

mod host_names;
mod secret_files;
mod watched_secret;

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::config::Resources;
use host_names::HostNames;
pub use secret_files::ReportedFaults;
use secret_files::WatchedFiles;
pub use watched_secret::WatchedSecret;

const EVERY: Duration = Duration::from_secs(1);

pub(crate) struct Refresh {
    pub(crate) files: WatchedFiles,
    names: HostNames,
    /// `None`: the proxy is a sidecar, which has no such files and resolves a name for each connection.
    due: Option<Instant>,
}

impl Refresh {
    pub(crate) fn new(is_gateway: bool) -> Self {
        Self { files: WatchedFiles::default(), names: HostNames::default(), due: is_gateway.then(Instant::now) }
    }

    pub(crate) const fn is_for_gateway(&self) -> bool {
        self.due.is_some()
    }

    /// Waits until a file or an address has changed, and puts the change into the resources. Cancel safe.
    pub(crate) async fn changed(&mut self, resources: &mut Resources) {
        let Some(due) = &mut self.due else { return std::future::pending().await };
        loop {
            sleep_until(*due).await;
            *due = Instant::now() + EVERY;
            if self.files.load(resources) | self.names.update(resources) {
                return;
            }
        }
    }
}
