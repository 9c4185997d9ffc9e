//! The taps of all clients, as one server knows them. A tap is a lease: it exists while the server of its client polls it.
//! So it ends when the client leaves, stops reading, or loses its server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;
use weft_calls::Call;
use weft_model::discovery_chain::set_protocol;
use weft_model::{ServiceName, Topic};
use weft_policy::observed::{TapQuery, TappedRequest};
use weft_state::{StateView, Store};
use weft_xds::ledger::{Identity, Ledger, ProxyRecord};
use weft_xds::resources::runtime;
use weft_xds::set::{ResourceSet, ResourceType};
use weft_xds::source::{TapSwitch, TapSwitches};

/// How long a tap exists after its last poll.
const LEASE: Duration = Duration::from_secs(2);

/// Begins or renews a tap, and asks for its requests.
pub(super) const POLL_TAP: Call<Poll, Polled> = Call::new("tap");

/// A tap, and the percentage of their requests that its proxies send.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Poll {
    pub(super) id: Uuid,
    pub(super) query: TapQuery,
    pub(super) percent: u8,
}

/// What a server has received for a tap since the last poll.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Polled {
    pub(super) requests: Vec<TappedRequest>,
    /// The number of selected requests for which there was no room.
    pub(super) omitted: u64,
    /// The number of all requests that the proxies of the service have sent.
    pub(super) received: u64,
    /// The node and the ID of each proxy of the service that has acknowledged the tap to this server.
    pub(super) tapping: BTreeSet<(String, String)>,
}

pub(super) struct Taps {
    open: Mutex<BTreeMap<Uuid, Tap>>,
    switches: watch::Sender<BTreeMap<ServiceName, TapSwitch>>,
    store: Arc<Store>,
    ledger: Ledger,
}

struct Tap {
    poll: Poll,
    ends: Instant,
    polled: Polled,
}

impl Taps {
    pub(super) fn new(store: Arc<Store>, ledger: Ledger) -> Arc<Self> {
        Arc::new(Self { open: Mutex::default(), switches: watch::Sender::default(), store, ledger })
    }

    pub(super) fn switches(&self) -> TapSwitches {
        self.switches.subscribe()
    }

    pub(super) fn poll(self: &Arc<Self>, poll: Poll) -> Polled {
        let id = poll.id;
        let tapping = self.tapping(|service| *service == poll.query.service);
        let mut open = self.open.lock();
        let before = open.insert(id, Tap { poll, ends: Instant::now() + LEASE, polled: Polled::default() });
        self.switch(&open);
        if before.is_none() {
            weft_tasks::spawn(Arc::clone(self).expire(id));
        }
        Polled { tapping, ..before.map(|tap| tap.polled).unwrap_or_default() }
    }

    /// Passes the requests that a proxy of `service` has sent to the taps that select them.
    pub(super) fn offer(&self, service: &ServiceName, requests: &[TappedRequest]) {
        let mut open = self.open.lock();
        for Tap { poll, polled, .. } in open.values_mut() {
            let tapped = &poll.query.service;
            let is_at_callers = self.switches.borrow().get(tapped).is_some_and(|switch| switch.is_at_callers);
            let is_tapped = |request: &&TappedRequest| {
                tapped == service || (is_at_callers && !request.is_inbound && request.to.as_ref() == Some(tapped))
            };

            polled.received += requests.iter().filter(is_tapped).count() as u64;
            for request in requests.iter().filter(is_tapped).filter(|request| selects(&poll.query, request)) {
                if polled.requests.len() < poll.query.rate_max.into() {
                    polled.requests.push(request.clone());
                } else {
                    polled.omitted += 1;
                }
            }
        }
    }

    /// Switches the taps again whenever a trial starts or ends. Runs forever.
    pub(super) async fn follow_trials(&self) {
        let mut subscription = self.store.subscribe(BTreeSet::from([Topic::Trial]));
        loop {
            self.switch(&self.open.lock());
            drop(subscription.changed().await);
        }
    }

    /// Removes a tap when its lease has expired.
    async fn expire(self: Arc<Self>, id: Uuid) {
        while let Some(ends) = self.remove_if_ended(id) {
            sleep_until(ends).await;
        }
    }

    /// Returns the end of the lease if the tap remains.
    fn remove_if_ended(&self, id: Uuid) -> Option<Instant> {
        let mut open = self.open.lock();
        let ends = open.get(&id).map(|tap| tap.ends).filter(|ends| *ends > Instant::now());
        if ends.is_none() {
            open.remove(&id);
            self.switch(&open);
        }
        ends
    }

    /// Publishes which share of each service's requests the proxies report: the most that a trial or a tap needs.
    fn switch(&self, open: &BTreeMap<Uuid, Tap>) {
        let state = self.store.current();
        let view = StateView::new(&state);

        let of_trial = TapSwitch { percent: 100, is_at_callers: false };
        let tried = view.trials().flat_map(|trial| trial.value.http_services());
        let mut switches: BTreeMap<_, _> = tried.map(|service| (service.clone(), of_trial)).collect();

        for Tap { poll, .. } in open.values() {
            let switch = switches.entry(poll.query.service.clone()).or_default();
            let is_at_callers = set_protocol(&view, poll.query.service.as_str()).is_none();
            *switch = TapSwitch { percent: poll.percent.max(switch.percent), is_at_callers };
        }

        self.switches.send_if_modified(|known| std::mem::replace(known, switches) != *known);
    }

    /// The node and the ID of each proxy of the selected services that has acknowledged a tap.
    pub(super) fn tapping(&self, selects: impl Fn(&ServiceName) -> bool) -> BTreeSet<(String, String)> {
        let off = runtime::untapped().map(|layer| {
            let mut set = ResourceSet::default();
            set.insert(layer);
            set.version(ResourceType::Runtime).to_string()
        });
        let is_on = |record: &ProxyRecord| {
            let layer = record.types.get(ResourceType::Runtime.kind().short);
            layer.is_some_and(|layer| !layer.acked_version.is_empty() && !off.contains(&layer.acked_version))
        };
        self.proxies(selects, is_on)
    }

    /// The node and the ID of this server's proxies of the selected services for whose streams `is_on` holds.
    pub(super) fn proxies(
        &self,
        selects: impl Fn(&ServiceName) -> bool,
        is_on: impl Fn(&ProxyRecord) -> bool,
    ) -> BTreeSet<(String, String)> {
        let state = self.store.current();
        let is_of_service = |proxy: &Identity| {
            let registered =
                StateView::new(&state).own_service(&proxy.node_name.as_str().into(), &proxy.node.as_str().into());
            registered.is_some_and(|registered| registered.value.proxy_identity().is_some_and(&selects))
        };
        let proxies = self.ledger.list_of(is_of_service).into_iter().filter(is_on).map(|record| record.identity);
        proxies.map(|proxy| (proxy.node_name, proxy.node)).collect()
    }
}

fn selects(query: &TapQuery, tapped: &TappedRequest) -> bool {
    (query.from.is_none() || query.from == tapped.from)
        && (query.to.is_none() || query.to == tapped.to)
        && query.method.as_ref().is_none_or(|method| *method == tapped.request.method)
        && tapped.request.path.starts_with(&query.path_prefix)
        && query.statuses.as_ref().is_none_or(|range| tapped.status.is_some_and(|status| range.contains(&status)))
}
