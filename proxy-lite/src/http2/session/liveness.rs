//! Notices a peer that is frozen or gone: a silent HTTP/2 connection gets a PING, and any frame counts as the answer.

use std::time::Duration;

use tokio::time::Instant;

use super::Session;

const PING: [u8; 8] = [0; 8];

/// How long a connection may be silent after a new stream, and at other times if the peer is the built-in proxy.
const AFTER_REQUEST: Duration = Duration::from_secs(1);
const BETWEEN_PROXIES: Duration = Duration::from_secs(10);

/// gRPC servers end a connection at the third PING that comes without a response in between.
const WITHOUT_RESPONSE_MAX: u8 = 2;

/// The limits for the silence of a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Keepalive {
    /// After this time of silence, the peer gets a PING even if no stream waits for it.
    pub(crate) interval: Option<Duration>,
    /// How long after a PING the connection gets new streams, and how long it stays open.
    pub(crate) drain_after: Duration,
    pub(crate) close_after: Duration,
}

/// The result of [`Session::check_liveness`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// Nothing is to do until this time; `None`: until the next stream.
    Until(Option<Instant>),
    /// The peer has not answered in time, and the connection is drained now.
    Silent,
    /// The connection has to be closed.
    Gone,
}

pub(super) struct Silence {
    keepalive: Option<Keepalive>,
    /// When the last frame was received, and when the first stream and the first PING were sent since.
    pub(super) heard: Instant,
    asked: Option<Instant>,
    pinged: Option<Instant>,
    is_reported: bool,
    /// The number of PINGs since the last head or data of the peer.
    pub(super) pings: u8,
}

impl Silence {
    pub(super) const fn new(keepalive: Option<Keepalive>, now: Instant) -> Self {
        Self { keepalive, heard: now, asked: None, pinged: None, is_reported: false, pings: 0 }
    }

    pub(super) const fn hear(&mut self, now: Instant) {
        self.heard = now;
        self.asked = None;
        self.pinged = None;
        self.is_reported = false;
    }

    pub(super) fn expect_answer(&mut self, now: Instant) {
        self.asked.get_or_insert(now);
    }
}

impl Session {
    /// Sends a PING if one is due, and drains the connection if the peer does not answer.
    ///
    /// Returns the time of the next check, `Silent` when draining begins, or `Gone` when the caller has to close the
    /// connection.
    pub(crate) fn check_liveness(&mut self, now: Instant) -> Liveness {
        let Silence { keepalive: Some(keepalive), heard, asked, pinged, is_reported, pings } = self.silence else {
            return Liveness::Until(None);
        };

        // A PING is unanswered. At the first limit the connection is drained, and at the second one it is given up.
        if let Some(pinged) = pinged {
            let limit = if is_reported { keepalive.close_after } else { keepalive.drain_after };
            if now < pinged + limit {
                return Liveness::Until(Some(pinged + limit));
            }
            self.silence.is_reported = true;
            self.drain();
            return if is_reported { Liveness::Gone } else { Liveness::Silent };
        }

        // The next PING is due shortly after a request that got no reaction, or after an interval of silence. Only
        // another built-in proxy tolerates any number of them.
        let is_proxy = self.peer_threads.is_some();
        let may_ping_again = is_proxy || pings < WITHOUT_RESPONSE_MAX;
        let after_request = if may_ping_again { asked.map(|asked| asked + AFTER_REQUEST) } else { None };
        let interval = keepalive.interval.or(is_proxy.then_some(BETWEEN_PROXIES));
        let after_silence = interval.map(|interval| heard + interval);

        match [after_request, after_silence].into_iter().flatten().min() {
            Some(due) if due <= now => {
                self.silence.pinged = Some(now);
                self.silence.pings = pings.saturating_add(1);
                self.send_ping(PING);
                Liveness::Until(Some(now + keepalive.drain_after))
            }
            due => Liveness::Until(due),
        }
    }

    /// Drains the connection if it has received nothing since this stream was opened, and returns whether that is so.
    pub(in crate::http2) fn drain_if_silent(&mut self, id: u32) -> bool {
        let is_silent = self.streams.get(&id).is_some_and(|stream| self.silence.heard <= stream.opened_at);
        if is_silent {
            self.drain();
        }
        is_silent
    }
}
