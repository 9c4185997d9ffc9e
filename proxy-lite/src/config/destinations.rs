//! The listener of a transparent proxy that asks for its destinations, and the answers. Together they have the filter
//! chains of a listener with all destinations, under the same names, so that a change between the two closes no connection.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use weft_names::on_demand::{self, IDLE_TIMEOUT};

use super::{ConnectionSource, Listener};
use crate::matcher::CalledAddresses;

/// A listener, and the further ones for its filter chains.
type WithChains = (Listener, Vec<Listener>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Destinations {
    asking: Option<Arc<WithChains>>,
    /// `None`: this proxy has rejected the answer.
    answers: BTreeMap<IpAddr, Option<Arc<WithChains>>>,
}

impl Destinations {
    /// The listener that asks.
    pub(crate) fn listener(&self) -> Option<&Listener> {
        self.asking.as_ref().map(|asking| &asking.0)
    }

    /// The addresses that have an answer.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.answers.keys().copied()
    }

    pub(crate) fn idle_timeout(&self) -> Duration {
        self.listener().and_then(called).and_then(CalledAddresses::idle_timeout).unwrap_or(IDLE_TIMEOUT)
    }

    /// Takes the listener that asks, or an answer. Returns other listeners.
    pub(super) fn insert(&mut self, name: &str, listener: WithChains) -> Option<WithChains> {
        if let Some(address) = on_demand::address(name) {
            self.answers.insert(address, Some(Arc::new(listener)));
        } else if called(&listener.0).and_then(CalledAddresses::idle_timeout).is_some() {
            self.asking = Some(Arc::new(listener));
        } else {
            return Some(listener);
        }
        None
    }

    /// Lets the addresses in use keep the filter chains of a former listener with all destinations, until they have answers.
    pub(crate) fn inherit<'a>(
        &mut self,
        former: impl Iterator<Item = &'a Arc<Listener>> + Clone,
        used: BTreeSet<IpAddr>,
    ) {
        let Some(name) = self.listener().map(|listener| &listener.name) else { return };
        let Some(whole) = former.clone().find(|listener| listener.name == *name) else { return };

        let prefix = Listener::of_chain_named(name, "");
        let chains = former.filter(|chain| chain.name.starts_with(&prefix)).map(|chain| Listener::clone(chain));
        let answer = Arc::new((Listener::clone(whole), chains.collect()));

        for address in used {
            self.answers.entry(address).or_insert_with(|| Some(Arc::clone(&answer)));
        }
    }

    pub(super) fn refuse(&mut self, name: &str) {
        self.answers.extend(on_demand::address(name).map(|address| (address, None)));
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.asking.take_if(|asking| asking.0.name == name);
        if let Some(address) = on_demand::address(name) {
            self.answers.remove(&address);
        }
    }

    /// The listener that asks, with the filter chains of the answers.
    pub(super) fn joined(&self) -> Option<WithChains> {
        let (mut listener, mut all) = self.asking.as_deref()?.clone();
        let ConnectionSource::Redirected { chains, .. } = &mut listener.source else { return None };
        for (address, answer) in &self.answers {
            Arc::make_mut(chains).add_answer(*address, answer.as_ref().and_then(|answer| called(&answer.0)));
            for chain in answer.iter().flat_map(|answer| &answer.1) {
                all.push(Listener { name: Listener::of_chain_named(&listener.name, &chain.chain), ..chain.clone() });
            }
        }
        Some((listener, all))
    }
}

fn called(listener: &Listener) -> Option<&CalledAddresses> {
    if let ConnectionSource::Redirected { chains, .. } = &listener.source { Some(chains) } else { None }
}
