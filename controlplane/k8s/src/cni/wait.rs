//! The init container that waits until its pod has the rules.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tokio::net::TcpStream;

/// The address that the rules redirect to 127.0.0.1, so that a process without privileges can test them.
pub const TEST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 119, 101, 102);

const PAUSE: Duration = Duration::from_millis(200);

/// Returns when the rules are in force. Calls `on_wait` if they are not yet.
///
/// # Errors
/// A socket cannot be opened.
pub async fn wait(pod_uid: &str, on_wait: impl FnOnce()) -> io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = (TEST_ADDRESS, listener.local_addr()?.port());
    if TcpStream::connect(address).await.is_ok() {
        return Ok(());
    }
    on_wait();
    let _marker = UnixDatagram::bind_addr(&marker(pod_uid)?)?;
    while TcpStream::connect(address).await.is_err() {
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Whether a pod waits in the network namespace of this thread.
pub(super) fn is_waiting_here(pod_uid: &str) -> bool {
    UnixDatagram::unbound().and_then(|socket| socket.connect_addr(&marker(pod_uid)?)).is_ok()
}

/// An abstract socket exists only in its network namespace. The IP address in a pod's status would not identify the
/// namespace: after a restart of the node, another pod may have it.
fn marker(pod_uid: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("weft-cni/{pod_uid}"))
}
