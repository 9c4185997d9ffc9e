//! The addresses for which a transparent proxy has asked. They are an input of its resource set, and the answers arrive by
//! its wildcard subscriptions, so the session does not get these names.

use std::time::Duration;

use tokio::time::Instant;
use weft_mesh::plan::Asked;
use weft_names::on_demand::{self, ADDRESSES_MAX, METADATA};
use weft_proto::envoy::core::Node;
use weft_proto::google::protobuf::value::Kind;

use crate::resources::INTERNAL_LISTENER;
use crate::session::{Change, Protocol, Request};

/// Further addresses get no answer. Envoy may ask for more than [`ADDRESSES_MAX`] before it has all destinations.
const ANSWERS_MAX: usize = 8 * ADDRESSES_MAX;

/// Envoy gets an answer once it has the latest listener, which each new address replaces. So new addresses wait for the
/// earlier answers, for at most this time.
const BATCH_MAX: Duration = Duration::from_secs(2);

/// The addresses with which a stream begins; `None`: the proxy cannot ask.
#[must_use]
pub fn first_asked(node: &Node, protocol: Protocol) -> Option<Asked> {
    let Kind::StringValue(list) = node.metadata.as_ref()?.fields.get(METADATA)?.kind.as_ref()? else { return None };
    let addresses = list.split(',').take(ANSWERS_MAX).filter_map(|address| address.parse().ok());
    (protocol == Protocol::Delta).then(|| addresses.collect())
}

/// The addresses of one stream.
pub(super) struct AskedAddresses {
    all: Option<Asked>,
    is_changed: bool,
    earlier: EarlierAsking,
    /// Until when further addresses wait for the answers about the last ones.
    batch_end: Instant,
}

/// Whether the proxy has named a resource for asking from an earlier stream, and whether the source knows that.
#[derive(PartialEq, Eq)]
enum EarlierAsking {
    NotSeen,
    Seen,
    PassedOn,
}

impl AskedAddresses {
    pub(super) fn new(node: &Node, protocol: Protocol) -> Self {
        Self {
            all: first_asked(node, protocol),
            is_changed: false,
            earlier: EarlierAsking::NotSeen,
            batch_end: Instant::now(),
        }
    }

    pub(super) fn can_ask(&self) -> bool {
        self.all.is_some()
    }

    /// When [`Self::take_changed`] returns addresses at the latest.
    pub(super) fn due(&self) -> Option<Instant> {
        self.is_changed.then_some(self.batch_end)
    }

    /// Takes the names of addresses out of a request.
    pub(super) fn take_from(&mut self, request: &mut Request) {
        if !request.of.kind().wildcard {
            return;
        }
        let Some(asked) = &mut self.all else { return };
        let Change::Delta { subscribe, unsubscribe, initial } = &mut request.change else { return };

        let is_for_asking = |name: &String| name == INTERNAL_LISTENER || on_demand::address(name).is_some();
        if self.earlier == EarlierAsking::NotSeen && initial.keys().any(is_for_asking) {
            self.earlier = EarlierAsking::Seen;
            self.is_changed = true;
        }

        for address in unsubscribe.iter().filter_map(|name| on_demand::address(name)) {
            self.is_changed |= asked.remove(&address);
        }
        subscribe.retain(|name| {
            let Some(address) = on_demand::address(name) else { return true };
            self.is_changed |= asked.len() < ANSWERS_MAX && asked.insert(address);
            false
        });
    }

    /// The addresses, if they have changed since the last call, and whether the proxy has now shown that it asked before.
    pub(super) fn take_changed(&mut self, are_answered: impl FnOnce() -> bool) -> Option<(Asked, bool)> {
        if self.due()? > Instant::now() && !are_answered() {
            return None;
        }
        self.is_changed = false;
        self.batch_end = Instant::now() + BATCH_MAX;
        let resumes_asking = self.earlier == EarlierAsking::Seen;
        if resumes_asking {
            self.earlier = EarlierAsking::PassedOn;
        }
        Some((self.all.clone()?, resumes_asking))
    }
}
