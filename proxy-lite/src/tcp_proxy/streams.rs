//! Serves a client of a TCP listener that speaks HTTP/2: each stream goes to an endpoint of its own.

use std::cell::OnceCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use crate::conn::Conn;
use crate::listener::{ActiveListener, ListenerHandle, Service};
use crate::request::{self, Caller};
use crate::upstream::{Pools, Target};

/// The HTTP listener that serves the streams of one connection.
struct StreamListener {
    live: Arc<ActiveListener>,
    /// If not, the client is asked to connect again.
    takes_new_streams: bool,
}

/// Serves the streams of the connection as HTTP requests to `cluster`, always with its newest endpoints. When the TCP
/// listener is drained or stops detecting protocols, the client is asked to connect again.
pub(super) async fn serve(down: Conn, cluster: &Target, current: &ListenerHandle, pools: Rc<Pools>) {
    let called = down.called;
    let declared = OnceCell::new();
    let Some(first) = stream_listener(current, &declared, cluster, called) else { return };
    let handle = ListenerHandle::new(first.live);

    // Passes each change of the TCP listener on to the streams. It never ends.
    let follow_changes = async {
        loop {
            match stream_listener(current, &declared, cluster, called) {
                Some(StreamListener { live, takes_new_streams }) => {
                    handle.set(Some(live));
                    if !takes_new_streams {
                        handle.close();
                    }
                }
                None => handle.close(),
            }
            current.changed().await;
        }
    };

    let caller = Caller::new(&down, None);
    tokio::select! {
        biased;
        () = follow_changes => {}
        () = request::serve_streams(down, caller, handle.clone(), pools) => {}
    }
}

/// Derives an HTTP listener from the current TCP listener. Once the service is declared to speak HTTP, the real HTTP
/// listener is used and kept in `declared`, so the client need not connect again.
fn stream_listener(
    current: &ListenerHandle,
    declared: &OnceCell<ListenerHandle>,
    cluster: &Target,
    called: Option<SocketAddr>,
) -> Option<StreamListener> {
    if declared.get().is_some() || current.is_outdated() {
        let http = declared.get_or_init(|| current.speaking_http());
        return Some(StreamListener { live: http.get()?, takes_new_streams: !http.is_over() });
    }

    let live = current.get()?;
    let Service::Tcp(tcp) = &live.service else { return None };
    let target = tcp.target_named(&cluster.cluster.name)?.for_streams(called);
    Some(StreamListener {
        live: live.for_streams(target),
        takes_new_streams: tcp.proxy.detects_protocol && !current.is_over(),
    })
}
