//! Decides which clients without TLS a public listener serves, and for how long.

use std::net::IpAddr;

use crate::config::ConnectionSource;
use crate::listener::{ActiveListener, ListenerHandle};

/// Whether and why a client may connect without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlainAccess {
    Refused,
    /// An intention allows the client's network.
    ByNetwork,
    /// Only permissive mode admits the client.
    Permissive,
}

impl PlainAccess {
    pub(super) fn of(live: &ActiveListener, client: IpAddr) -> Self {
        let (Some(_), Some(plain_text)) = (&live.secured, &live.plain_text) else { return Self::Refused };

        if matches!(&plain_text.source, ConnectionSource::Sources(networks) if networks.contain(client)) {
            Self::ByNetwork
        } else if plain_text.admission.is_permissive {
            Self::Permissive
        } else {
            Self::Refused
        }
    }
}

/// Waits until the listener refuses a client. `reports` runs only while strict mode would refuse it.
pub(super) async fn until_refused(current: &ListenerHandle, client: IpAddr, reports: impl Future<Output = ()>) {
    let mut reports = std::pin::pin!(reports);
    loop {
        let access = current.get().map_or(PlainAccess::Refused, |live| PlainAccess::of(&live, client));
        if access == PlainAccess::Refused {
            return;
        }

        tokio::select! {
            biased;
            () = &mut reports, if access == PlainAccess::Permissive => return,
            () = current.changed() => {}
        }
    }
}
