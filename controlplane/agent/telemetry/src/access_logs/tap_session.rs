//! The tap of one client: polls all servers, limits the rate of the requests that the client gets, and lowers the share
//! that proxies send if they send too many.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep};
use uuid::Uuid;
use weft_calls::{AllServers, ServersAsked};
use weft_host::{Taps, TooManyTaps};
use weft_metrics::limits::Limit;
use weft_model::ServiceName;
use weft_policy::observed::{TapEvent, TapQuery, TapStatus};
use weft_state::{StateView, Store};

use super::taps::{POLL_TAP, Poll, Polled};

/// The maximum number of concurrent taps of one server's clients.
const SESSIONS_MAX: usize = 8;

/// How long a poll waits for the answers of the servers, and the pause between two polls.
const ANSWER_MAX: Duration = Duration::from_millis(500);
const POLL_PAUSE: Duration = Duration::from_millis(200);

/// The time after which a tap ends.
const DURATION_MAX: Duration = Duration::from_secs(600);

/// How long the first status waits for all proxies to acknowledge the tap.
const FIRST_STATUS_MAX: Duration = Duration::from_secs(1);

/// The number of requests per second at which sampling aims, for all proxies of a service together, and how often it is
/// adapted. Envoy sends its entries once a second.
const RECEIVED_RATE: u64 = 1000;
const SAMPLING_PERIOD: Duration = Duration::from_secs(3);

/// The taps of this server's clients.
pub struct TapSessions {
    all: AllServers,
    store: Arc<Store>,
    permits: Arc<Semaphore>,
}

impl TapSessions {
    pub fn new(all: AllServers, store: Arc<Store>) -> Self {
        Self { all, store, permits: Limit::Taps.semaphore(SESSIONS_MAX) }
    }
}

impl Taps for TapSessions {
    fn tap(&self, query: TapQuery) -> Result<BoxStream<'static, TapEvent>, TooManyTaps> {
        // The permit is released when the stream is dropped, and after `DURATION_MAX` also if the client does not read.
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| TooManyTaps)?;
        let all = self.all.clone();
        let store = Arc::clone(&self.store);
        let (client, mut events) = mpsc::channel(1);
        weft_tasks::spawn(async move {
            tokio::select! {
                _ = poll(&all, &store, Session::new(query, Instant::now()), &client) => {}
                () = client.closed() => {}
                () = sleep(DURATION_MAX) => {}
            }
            drop(permit);
        });
        Ok(stream::poll_fn(move |context| events.poll_recv(context)).boxed())
    }
}

/// Polls all servers until the session has ended or the client has left.
async fn poll(all: &AllServers, store: &Store, mut session: Session, client: &mpsc::Sender<TapEvent>) -> Option<()> {
    loop {
        let (answers, servers) = all.ask(POLL_TAP, &session.poll, ANSWER_MAX).await.split();
        let proxies = registered_proxies(store, &session.poll.query.service);
        for event in session.receive(answers, servers, proxies, Instant::now())? {
            client.send(event).await.ok()?;
        }
        sleep(POLL_PAUSE).await;
    }
}

fn registered_proxies(store: &Store, service: &ServiceName) -> usize {
    let state = store.current();
    let view = StateView::new(&state);
    view.registered_services().filter(|registered| registered.proxy_identity() == Some(service)).count()
}

/// The decisions of a tap, without IO.
pub(super) struct Session {
    pub(super) poll: Poll,
    begun: Instant,
    /// The last status that the client has got.
    status: Option<TapStatus>,
    omitted: u64,
    /// The token bucket of the rate limit, in thousandths of a request, and when it was filled.
    tokens: (u128, Instant),
    /// The number of requests that the proxies have sent since this time.
    received: (u64, Instant),
}

impl Session {
    pub(super) fn new(query: TapQuery, now: Instant) -> Self {
        let tokens = (u128::from(query.rate_max) * 1000, now);
        let received = (0, now);
        let poll = Poll { id: Uuid::from_u128(rand::random()), query, percent: 100 };
        Self { poll, begun: now, status: None, omitted: 0, tokens, received }
    }

    /// The events for the answers of the servers to a poll; `None`: the tap has ended.
    pub(super) fn receive(
        &mut self,
        answers: Vec<Polled>,
        servers: ServersAsked,
        proxies: usize,
        now: Instant,
    ) -> Option<Vec<TapEvent>> {
        if now - self.begun >= DURATION_MAX {
            return None;
        }

        let mut requests = Vec::new();
        let mut tapping = BTreeSet::new();
        for answer in answers {
            self.omitted += answer.omitted;
            self.received.0 += answer.received;
            requests.extend(answer.requests);
            tapping.extend(answer.tapping);
        }

        requests.sort_by_key(|request| request.time);
        let admitted = self.admit(requests.len(), now);
        self.omitted += requests.drain(admitted..).count() as u64;
        self.adapt_sampling(now);

        let status =
            TapStatus { tapping: tapping.len(), proxies, sampled: self.poll.percent, omitted: self.omitted, servers };
        let is_due = match &self.status {
            Some(last) => *last != status,
            None => status.tapping >= proxies || !requests.is_empty() || now - self.begun >= FIRST_STATUS_MAX,
        };

        let status = is_due.then(|| TapEvent::Status(self.status.insert(status).clone()));
        Some(status.into_iter().chain(requests.into_iter().map(TapEvent::Request)).collect())
    }

    /// How many of `wanted` requests the rate limit allows now.
    fn admit(&mut self, wanted: usize, now: Instant) -> usize {
        let rate = u128::from(self.poll.query.rate_max);
        let (tokens, filled) = self.tokens;
        let tokens = (tokens + (now - filled).as_millis() * rate).min(rate * 1000);
        let admitted = wanted.min(usize::try_from(tokens / 1000).unwrap_or_default());
        self.tokens = (tokens - admitted as u128 * 1000, now);
        admitted
    }

    /// The share stays while the rate is between half and twice the aim, so that it seldom changes.
    fn adapt_sampling(&mut self, now: Instant) {
        let (received, since) = self.received;
        if now - since < SAMPLING_PERIOD {
            return;
        }
        self.received = (0, now);
        let rate = (received / (now - since).as_secs()).max(1);
        if !(RECEIVED_RATE / 2..=RECEIVED_RATE * 2).contains(&rate) {
            let percent = u64::from(self.poll.percent) * RECEIVED_RATE / rate;
            self.poll.percent = u8::try_from(percent.clamp(1, 100)).unwrap_or(100);
        }
    }
}
