//! Decides which clients without TLS a public listener serves, and for how long.

use std::net::IpAddr;

use crate::config::ConnectionSource;
use crate::listener::{ActiveListener, ListenerHandle};

/// Whether and why a client may connect without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlainAccess {
    Refused,
    /// An intention allows everybody. The public must not cause work for the servers, so the client is not reported.
    Public,
    /// Permissive mode or a narrower network admits the client.
    Reported,
}

impl PlainAccess {
    pub(super) fn of(live: &ActiveListener, client: IpAddr) -> Self {
        if live.secured.is_none() {
            return Self::Refused;
        }
        let Some(plain_text) = &live.plain_text else { return Self::Refused };

        let networks = if let ConnectionSource::Sources(networks) = &plain_text.source { Some(networks) } else { None };
        if networks.is_some_and(|networks| networks.contain_everybody_like(client)) {
            Self::Public
        } else if plain_text.admission.is_permissive || networks.is_some_and(|networks| networks.contain(client)) {
            Self::Reported
        } else {
            Self::Refused
        }
    }
}

/// Waits until the listener refuses a client. `reports` pauses while the listener is open to the public.
pub(super) async fn until_refused(current: &ListenerHandle, client: IpAddr, reports: impl Future<Output = ()>) {
    let mut reports = std::pin::pin!(reports);
    loop {
        let access = current.get().map_or(PlainAccess::Refused, |live| PlainAccess::of(&live, client));
        if access == PlainAccess::Refused {
            return;
        }

        tokio::select! {
            biased;
            () = &mut reports, if access == PlainAccess::Reported => return,
            () = current.changed() => {}
        }
    }
}
