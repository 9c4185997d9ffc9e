//! The HTTP/1.1 connections to one endpoint that wait for their next request. A task closes those that the endpoint closes.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use tokio::task::spawn_local;
use tokio::time::Instant;

use super::endpoint_pool::{Opened, is_past};
use crate::tls::Identity;

pub(super) struct Idle {
    pub(super) opened: Opened,
    /// When the connection has been idle for too long; `None`: never.
    pub(super) until: Option<Instant>,
    /// The certificate of this proxy and the trusted roots with which the connection was opened.
    pub(super) identity: Option<Arc<Identity>>,
}

#[derive(Default)]
pub(super) struct IdleConnections(Rc<RefCell<State>>);

#[derive(Default)]
struct State {
    list: Vec<Idle>,
    is_watched: bool,
    /// Wakes the task that watches the connections, once that has run.
    watcher: Option<Waker>,
}

impl IdleConnections {
    pub(super) fn push(&self, mut idle: Idle) {
        let state = &mut *self.0.borrow_mut();
        if state.watcher.as_ref().is_none_or(|waker| idle.opened.conn.is_quiet(&mut Context::from_waker(waker))) {
            state.list.push(idle);
        }
        if !std::mem::replace(&mut state.is_watched, true) {
            spawn_local(watch(Rc::downgrade(&self.0)));
        }
    }

    /// Takes the connection that was used last.
    pub(super) fn pop(&self) -> Option<Idle> {
        self.0.borrow_mut().list.pop()
    }

    /// Closes the connections that were idle for too long. Returns whether any are left.
    pub(super) fn tidy(&self) -> bool {
        let list = &mut self.0.borrow_mut().list;
        list.retain(|idle| !is_past(idle.until));
        !list.is_empty()
    }
}

impl Drop for State {
    fn drop(&mut self) {
        if let Some(watcher) = self.watcher.take() {
            watcher.wake();
        }
    }
}

async fn watch(state: Weak<RefCell<State>>) {
    let watching = std::future::poll_fn(|cx| {
        let Some(state) = state.upgrade() else { return Poll::Ready(()) };
        let state = &mut *state.borrow_mut();
        state.watcher = Some(cx.waker().clone());
        state.list.retain_mut(|idle| idle.opened.conn.is_quiet(cx));
        Poll::Pending
    });
    // With tokio's cooperative budget, the task would never reach the end of a long list.
    tokio::task::coop::unconstrained(watching).await;
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixStream;
    use tokio::runtime::{Builder, LocalOptions};
    use tokio::time::timeout;

    use super::*;
    use crate::conn::{Conn, Stream};
    use crate::upstream::endpoint_pool::Usage;

    #[test]
    fn a_connection_is_closed_when_the_endpoint_closes_it() {
        Builder::new_current_thread().enable_all().build_local(LocalOptions::default()).unwrap().block_on(async {
            let idle = IdleConnections::default();
            let push = || {
                let (own, endpoint) = UnixStream::pair().unwrap();
                let opened = Opened { conn: Box::new(Conn::new(Stream::Unix(own))), usage: Usage::begin() };
                idle.push(Idle { opened, until: None, identity: None });
                endpoint
            };
            let _stays = push();
            // The first connection comes before the watching task has run, and the second one after it.
            for _ in 0..2 {
                let mut endpoint = push();
                endpoint.shutdown().await.unwrap();
                assert_eq!(timeout(Duration::from_secs(60), endpoint.read(&mut [0])).await.unwrap().unwrap(), 0);
            }
            assert!(idle.pop().is_some() && idle.pop().is_none());
        });
    }
}
