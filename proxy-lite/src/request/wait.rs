//! The waits of a request outside its exchange. Each ends early if the client is gone or a deadline passes.

use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::failure::Failure;
use crate::conn::Conn;
use crate::routes::Expired;

/// Waits for a future, but not beyond a deadline with the limit that has set it.
pub(super) async fn before<T>(
    deadline: Option<(Instant, Expired)>,
    future: impl Future<Output = T>,
) -> Result<T, Failure> {
    match deadline {
        Some((until, expired)) => timeout_at(until, future).await.map_err(|_| Failure::TimedOut(expired)),
        None => Ok(future.await),
    }
}

/// Waits for a future, unless the client closes its own connection meanwhile. The client may then retry elsewhere.
pub(super) async fn unless_gone<T>(
    client: &mut Conn,
    mut future: impl Future<Output = T> + Unpin,
) -> Result<T, Failure> {
    std::future::poll_fn(|cx| match client.poll_gone(cx) {
        Poll::Ready(_) => Poll::Ready(Err(Failure::ClientGone)),
        Poll::Pending => Pin::new(&mut future).poll(cx).map(Ok),
    })
    .await
}

/// Waits as long as an injected fault demands.
pub(super) async fn delayed(client: &mut Conn, delay: Duration) -> Result<(), Failure> {
    if delay.is_zero() { Ok(()) } else { unless_gone(client, Box::pin(sleep(delay))).await }
}
