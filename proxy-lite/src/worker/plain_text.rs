//! Decides which clients without TLS a public listener serves, and for how long.

use std::net::IpAddr;

use crate::config::ConnectionSource;
use crate::listener::{ActiveListener, ListenerHandle};

/// A client of a public listener.
#[derive(Clone, Copy)]
pub(super) struct PlainClient {
    pub(super) ip: IpAddr,
    /// Whether it has called another port than the listener's own.
    pub(super) is_redirected: bool,
}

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
    pub(super) fn of(live: &ActiveListener, client: PlainClient) -> Self {
        if live.secured.is_none() {
            return Self::Refused;
        }
        let Some(plain_text) = &live.plain_text else { return Self::Refused };

        let admission = plain_text.admission;
        let is_permissive = admission.is_permissive && (client.is_redirected || !admission.is_own_port_strict);
        let networks = if let ConnectionSource::Sources(networks) = &plain_text.source { Some(networks) } else { None };
        if networks.is_some_and(|networks| networks.contain_everybody_like(client.ip)) {
            Self::Public
        } else if is_permissive || networks.is_some_and(|networks| networks.contain(client.ip)) {
            Self::Reported
        } else {
            Self::Refused
        }
    }
}

/// Waits until the listener refuses a client. `reports` pauses while the listener is open to the public.
pub(super) async fn until_refused(current: &ListenerHandle, client: PlainClient, reports: impl Future<Output = ()>) {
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
