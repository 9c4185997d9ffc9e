//! Spreads the connections of a listener evenly over the worker threads. The kernel gives a connection to a thread by a
//! hash, which leaves threads idle if a caller has few connections, as other sidecars do.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::mpsc;

/// The number of connections that can wait for a thread. Further ones stay on the thread that has accepted them.
const WAITING_MAX: usize = 256;

/// A client's new connection.
pub(super) enum Accepted {
    Tcp(TcpStream, SocketAddr),
    Unix(UnixStream),
}

/// The address of a client; `None` for a Unix socket.
type Source = Option<IpAddr>;

/// A connection on its way to another thread, with the address of its client over TCP.
type Handed = (OwnedFd, Option<SocketAddr>, Assigned);

/// The open connections of each thread: all of them, and those of each client address.
struct Counts {
    all: Vec<u32>,
    by_source: HashMap<Source, Vec<u32>>,
}

/// Counts a connection for its thread until this value is dropped.
pub(super) struct Assigned {
    counts: Arc<Mutex<Counts>>,
    source: Source,
    thread: usize,
}

/// One thread's part in spreading the connections of a listener.
pub(super) struct Spread {
    own: usize,
    counts: Arc<Mutex<Counts>>,
    threads: Arc<[mpsc::Sender<Handed>]>,
    handed: mpsc::Receiver<Handed>,
}

impl Counts {
    /// Counts a connection for the thread that has the fewest of its client, then the fewest of all. `own` wins a tie.
    fn assign(&mut self, source: Source, own: usize, is_free: impl Fn(usize) -> bool) -> usize {
        let Self { all, by_source } = self;
        let of_source = by_source.entry(source).or_insert_with(|| vec![0; all.len()]);
        let free = (0..all.len()).filter(|thread| *thread == own || is_free(*thread));
        let thread = free.min_by_key(|thread| (of_source[*thread], all[*thread], *thread != own)).unwrap_or(own);
        of_source[thread] += 1;
        all[thread] += 1;
        thread
    }
}

impl Drop for Assigned {
    fn drop(&mut self) {
        let Counts { all, by_source } = &mut *self.counts.lock();
        all[self.thread] -= 1;
        if let Some(of_source) = by_source.get_mut(&self.source) {
            of_source[self.thread] -= 1;
            if of_source.iter().all(|count| *count == 0) {
                by_source.remove(&self.source);
            }
        }
    }
}

impl Spread {
    /// The parts of this number of threads.
    pub(super) fn among(threads: usize) -> Vec<Self> {
        let (senders, receivers): (Vec<_>, Vec<_>) = (0..threads).map(|_| mpsc::channel(WAITING_MAX)).unzip();
        let counts = Arc::new(Mutex::new(Counts { all: vec![0; threads], by_source: HashMap::new() }));
        let threads: Arc<[_]> = senders.into();
        let part = |(own, handed)| Self { own, counts: Arc::clone(&counts), threads: Arc::clone(&threads), handed };
        receivers.into_iter().enumerate().map(part).collect()
    }

    /// Hands a connection to the thread whose turn it is, or returns it if that is this one.
    pub(super) fn assign(&self, accepted: Accepted) -> io::Result<Option<(Accepted, Option<Assigned>)>> {
        if self.threads.len() == 1 {
            return Ok(Some((accepted, None)));
        }

        let remote = if let Accepted::Tcp(_, remote) = &accepted { Some(*remote) } else { None };
        let source = remote.map(|remote| remote.ip());
        let is_free = |thread: usize| self.threads[thread].capacity() > 0 && !self.threads[thread].is_closed();
        let thread = self.counts.lock().assign(source, self.own, is_free);
        let assigned = Assigned { counts: Arc::clone(&self.counts), source, thread };

        // The connection also stays here if the other thread's queue has no room.
        let permit = if thread == self.own { None } else { self.threads[thread].try_reserve().ok() };
        let Some(permit) = permit else {
            return Ok(Some((accepted, Some(assigned))));
        };

        let socket = match accepted {
            Accepted::Tcp(stream, _) => stream.into_std()?.into(),
            Accepted::Unix(stream) => stream.into_std()?.into(),
        };
        permit.send((socket, remote, assigned));
        Ok(None)
    }

    /// Waits for a connection of another thread; `None`: this part is closed, and has none left.
    pub(super) async fn handed(&mut self) -> Option<io::Result<(Accepted, Option<Assigned>)>> {
        let (socket, remote, assigned) = self.handed.recv().await?;
        let accepted = match remote {
            Some(remote) => TcpStream::from_std(socket.into()).map(|stream| Accepted::Tcp(stream, remote)),
            None => UnixStream::from_std(socket.into()).map(Accepted::Unix),
        };
        Some(accepted.map(|accepted| (accepted, Some(assigned))))
    }

    /// Lets the other threads keep their connections from now on.
    pub(super) fn close(&mut self) {
        self.handed.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_reaches_all_threads_whatever_the_others_do() {
        let mut counts = Counts { all: vec![0; 4], by_source: HashMap::new() };
        let mut open = |client: u8, count: usize| {
            Vec::from_iter((0..count).map(|_| counts.assign(Some([10, 0, 0, client].into()), 2, |_| true)))
        };
        assert_eq!([open(1, 1), open(2, 1)], [[2], [0]]);
        assert_eq!(open(3, 8), [1, 3, 2, 0, 1, 3, 2, 0]);
        assert_eq!(open(1, 3), [1, 3, 0]);
        assert_eq!(counts.assign(None, 0, |_| false), 0, "threads that take nothing get nothing");
    }
}
