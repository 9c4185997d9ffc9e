//! Serves a client of a TCP listener that speaks HTTP/2: each stream goes to an endpoint of its own.

use std::cell::OnceCell;
use std::rc::Rc;

use crate::conn::Conn;
use crate::listener::{ListenerHandle, Service};
use crate::request::{self, Caller};
use crate::upstream::{Pools, Target};

/// Serves the connection with the newest endpoints of `first`, its cluster. When its listener is drained or detects no
/// more protocols, the client is asked to connect again.
pub(super) async fn serve(down: Conn, first: &Target, current: &ListenerHandle, pools: Rc<Pools>) {
    let called = down.called;
    let declared = OnceCell::new();
    let newest = || {
        // The client need not connect again when the protocol is declared.
        if let Some(http) =
            declared.get().or_else(|| current.is_outdated().then(|| declared.get_or_init(|| current.speaking_http())))
        {
            return Some((http.get()?, !http.is_over()));
        }
        let live = current.get()?;
        let Service::Tcp(tcp) = &live.service else { return None };
        let target = tcp.target_named(&first.cluster.name)?.for_streams(called);
        Some((live.for_streams(target), tcp.proxy.detects_protocol && !current.is_over()))
    };
    let Some((live, _)) = newest() else { return };
    let own = ListenerHandle::new(live);
    let follow = async {
        loop {
            let (live, goes_on) = newest().unzip();
            live.into_iter().for_each(|live| own.set(Some(live)));
            if goes_on != Some(true) {
                own.close();
            }
            current.changed().await;
        }
    };
    let caller = Caller::new(&down, None);
    tokio::select! {
        biased;
        () = follow => {}
        () = request::serve_streams(down, caller, own.clone(), pools) => {}
    }
}
