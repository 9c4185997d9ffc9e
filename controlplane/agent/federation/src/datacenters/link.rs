//! This server's connection to one other datacenter. A task keeps it open, so that requests for a datacenter that does
//! not answer fail at once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::{Request, StatusCode};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};
use weft_access::Acl;
use weft_agent_link::connection::{Connection, RequestError, Servers, refusal};
use weft_agent_link::forward::{Destination, Forwarder};
use weft_base::backoff::Backoff;
use weft_calls::{Call, Message};
use weft_host::DatacenterLink;
use weft_metrics::limits::Limit;
use weft_model::datacenter::OtherDatacenter;
use weft_model::replication::Feed;
use weft_model::secret::Secret;
use weft_model::{Datacenter, Timestamp};

use super::RETRY_MIN;
use super::introduction::IntroductionGreeting;
use super::registry::Registry;

/// How often connected servers introduce themselves again. This is also the longest pause between attempts to connect.
const INTERVAL: Duration = Duration::from_secs(2);

/// The other side verifies a connection's certificate for each message, so a connection is replaced long before that expires.
const AGE_MAX: Duration = Duration::from_secs(6 * 3600);

/// The largest numbers of forwarded requests that are under way to one datacenter: those that block, those
/// whose body is still arriving, and the others.
const UPLOADS_MAX: usize = 64;
const BLOCKING_MAX: usize = 4096;
const REQUESTS_MAX: usize = 512;

pub(super) struct Link {
    name: Datacenter,
    pub(super) cluster: String,
    pub(super) servers: Servers,
    pub(super) forwarder: Forwarder,
    pub(super) blocking: Arc<Semaphore>,
    pub(super) uploads: Arc<Semaphore>,
    pub(super) requests: Arc<Semaphore>,
    greeting: Arc<IntroductionGreeting>,
    again: Notify,
    measured: Mutex<Measured>,
}

/// What the last introductions have shown.
#[derive(Default)]
struct Measured {
    round_trip: Option<Duration>,
    /// When the datacenter answered last, and its index of the rows that secondaries copy.
    answered: Option<(Timestamp, u64)>,
    /// The latest time at which the copy here is known to have had all of these rows.
    in_step_at: Option<Timestamp>,
    revived: usize,
    trust_domain: String,
}

impl Link {
    pub(super) fn new(registry: &Registry, acl: &Acl, other: &OtherDatacenter) -> anyhow::Result<Self> {
        let name = other.name.clone();
        let greeting = Arc::new(IntroductionGreeting { registry: registry.clone(), expected: Some(name.clone()) });

        // Configured gateways are tried after the learned addresses, also if all of those are gone.
        let of_state = || registry.store.current().place().map(|place| place.primary.clone());
        let primary = registry.config.primary.clone().or_else(of_state);
        let is_primary = primary.as_ref() == Some(&name);
        let seeds =
            if is_primary { registry.config.primary_gateways.iter().cloned().collect() } else { BTreeSet::new() };

        let tls = registry.tls.of_datacenter(Some(&name))?;
        let sought = Some(format!("any server of datacenter {name}"));
        let servers = Servers::new(tls, greeting.clone(), Arc::clone(&registry.node), seeds, sought);
        servers.update_known(&other.addresses());

        Ok(Self {
            name,
            cluster: other.cluster.clone(),
            forwarder: Forwarder { servers: servers.clone(), acl: acl.clone(), to: Destination::OtherDatacenter },
            servers,
            blocking: Limit::ForwardedRequests.semaphore(BLOCKING_MAX),
            uploads: Limit::ForwardedRequests.semaphore(UPLOADS_MAX),
            requests: Limit::ForwardedRequests.semaphore(REQUESTS_MAX),
            greeting,
            again: Notify::new(),
            measured: Mutex::default(),
        })
    }

    /// Connects or exchanges introductions without waiting for the next interval.
    pub(super) fn introduce_again(&self) {
        self.again.notify_one();
    }

    /// Stays connected. Runs forever.
    pub(super) async fn keep(self: Arc<Self>) {
        let mut backoff = Backoff::new(RETRY_MIN, INTERVAL);
        loop {
            let pause = match self.introduce().await {
                Ok(()) => {
                    backoff.reset();
                    INTERVAL
                }
                Err(_) => backoff.pause(),
            };
            drop(timeout(pause, self.again.notified()).await);
        }
    }

    async fn introduce(&self) -> Result<(), RequestError> {
        self.servers.retire_at_age(AGE_MAX);
        let connection = self.servers.connection().await?;
        let begun = Instant::now();
        let at = weft_host::now();
        let other = self.greeting.exchange(&connection).await.inspect_err(|error| {
            if matches!(error, RequestError::Refused(..)) {
                self.servers.close(&connection);
            }
        })?;
        let took = begun.elapsed();
        let in_step_at = self.status().in_step_at;
        let mut measured = self.measured.lock();
        // A slow answer says more about the load of the servers than about the distance, so the estimate grows slowly.
        let round_trip = measured.round_trip.map_or(took, |former| took.min(former + former / 8));
        *measured = Measured {
            round_trip: Some(round_trip),
            answered: Some((at, other.primary_index)),
            in_step_at,
            revived: other.revived,
            trust_domain: other.trust_domain,
        };
        Ok(())
    }

    /// The number of deleted objects that have come back in the datacenter.
    pub(super) fn revived(&self) -> usize {
        self.measured.lock().revived
    }

    /// Empty until the datacenter has answered.
    pub(super) fn trust_domain(&self) -> String {
        self.measured.lock().trust_domain.clone()
    }

    pub(super) fn status(&self) -> DatacenterLink {
        let copied = self.greeting.registry.store.current().cursor(&Feed::Primary(self.name.clone())).source_index;
        let measured = self.measured.lock();
        let in_step_at = measured.answered.filter(|(_, index)| *index <= copied).map(|(at, _)| at);
        DatacenterLink {
            is_reachable: self.servers.is_connected(),
            error: self.servers.failure().map(|error| error.to_string()).unwrap_or_default(),
            round_trip: measured.round_trip,
            last_contact: measured.answered.map(|(at, _)| at),
            in_step_at: in_step_at.or(measured.in_step_at),
        }
    }

    /// Sends a message to the datacenter, and reads the answer.
    pub(super) async fn ask<Q: Message, A: Message>(
        &self,
        call: Call<Q, A>,
        question: &Q,
        token: &Secret,
        within: Duration,
    ) -> Result<A, String> {
        self.servers.retire_at_age(AGE_MAX);
        let asking = async { self.servers.connection_if_reachable().await?.ask(call, question, token, within).await };
        let answer = timeout(within, asking).await.map_err(|_| format!("no answer within {within:?}"))?;
        answer.map_err(|error| error.to_string())
    }

    /// Opens a replication stream. Returns its body, and the connection that carries it.
    pub(super) async fn open(
        &self,
        path: &'static str,
        question: &impl Serialize,
    ) -> Result<(Body, Arc<Connection>), String> {
        self.servers.retire_at_age(AGE_MAX);
        let connection = self.servers.connection_if_reachable().await.map_err(|error| error.to_string())?;
        let body = weft_codec::json::to_vec(question).map_err(|error| error.to_string())?;
        let request = Request::post(format!("https://server{path}")).body(Body::from(body));
        let request = request.map_err(|error| error.to_string())?;

        let response = connection.send(request).await.map_err(|error| error.to_string())?;
        match response.status() {
            StatusCode::OK => Ok((Body::new(response.into_body()), connection)),
            _ => Err(refusal(response).await),
        }
    }
}
