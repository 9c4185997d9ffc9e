//! What a machine asks the unit to do, and the record of what has been done.

use std::collections::{BTreeSet, HashMap};
use std::mem::{Discriminant, discriminant};
use std::net::SocketAddr;
use std::path::PathBuf;

use weft_nftables::Script;
use weft_policy::verify::listeners::ListenerGroup;

use super::observed::NamespaceId;
use crate::transparent::State;
use crate::transparent::closed_ports::Correction;
use crate::transparent::containers::Orders;
use crate::transparent::follow::Report;
use crate::transparent::monitor::Situation;
use crate::transparent::older_connections::Watched;
use crate::transparent::owner_probes::Owners;
use crate::transparent::settings::FirewallView;
use crate::transparent::udp::Questions;

#[derive(Clone, PartialEq)]
pub(crate) enum Effect {
    Save(Box<State>),

    WriteRules(NamespaceId, FirewallView, Script),
    /// Keeps the host's rules for [`Self::RestoreRules`].
    SaveRules(Script),
    /// Gives the host the last rules that worked.
    RestoreRules,
    RemoveRules(NamespaceId),
    /// Writes the rules for what does not listen.
    WriteUnavailable(NamespaceId, Script),
    Serve(NamespaceId, Server),
    /// Makes the connections that have waited at the gate begin again, so that the rules redirect them.
    RestartConnections(NamespaceId),
    /// `None` removes the gate.
    WriteGate(Option<Script>),
    WriteOwnedGate(Option<Script>),

    /// Creates the state directory of the containers' proxies.
    CreateProxyDir(PathBuf),
    DeleteProxyFiles {
        state_dir: PathBuf,
        open_file: PathBuf,
    },
    /// Ends a proxy whose network namespace is gone, so that the next one does not take over its sockets.
    KillProxy(String),
    /// Starts the proxies with these IDs, and drains all others.
    RunProxies(BTreeSet<String>),

    Register(Orders),
    CorrectClosedPorts(Vec<Correction>),
    AskAboutUdp(Questions),
    /// Reports the connections in these namespaces that bypass the proxies.
    WatchConnections(Vec<Watched>),
    Report(Report),
    /// Keeps the listeners for `weft transparent status`.
    SaveListeners(Vec<ListenerGroup>),
    Probe(Box<Situation>),
    ServeOwners(Box<Owners>),
    ConfigureNames {
        agent: Option<SocketAddr>,
        takes_retries: bool,
        domains: Vec<String>,
    },
    Warn(String),
    /// Tells systemd that the unit has started.
    Ready {
        are_proxies_listening: bool,
    },
}

/// A listener of the unit in a network namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Server {
    Names,
    /// The DNS cache over TCP.
    NameRetries,
    /// The relay to the host's resolver, for the proxy of a container.
    Resolver,
    /// The relay to this port of the agent.
    Agent(u16),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Outcome {
    Done,
    /// A server listens on this port.
    Listening(u16),
    Failed(String),
    /// The kernel lacks a feature of these rules, but has those for a firewall that sees the sidecars.
    Unsupported(String),
}

impl Outcome {
    pub(crate) fn error(&self) -> Option<&str> {
        match self {
            Self::Done | Self::Listening(_) => None,
            Self::Failed(error) | Self::Unsupported(error) => Some(error),
        }
    }
}

/// What an effect sets. A later effect with the same slot replaces an earlier one.
type Slot = (Discriminant<Effect>, Option<NamespaceId>, Option<Server>);

impl Effect {
    /// `None` for an effect that happens once, and leaves nothing to keep in sync.
    fn slot(&self) -> Option<Slot> {
        let (namespace, server) = match self {
            Self::WriteRules(namespace, ..) | Self::WriteUnavailable(namespace, _) => (Some(*namespace), None),
            Self::Serve(namespace, server) => (Some(*namespace), Some(*server)),
            Self::Save(_)
            | Self::SaveRules(_)
            | Self::WriteGate(_)
            | Self::WriteOwnedGate(_)
            | Self::CreateProxyDir(_)
            | Self::RunProxies(_)
            | Self::Register(_)
            | Self::CorrectClosedPorts(_)
            | Self::AskAboutUdp(_)
            | Self::WatchConnections(_)
            | Self::Report(_)
            | Self::SaveListeners(_)
            | Self::Probe(_)
            | Self::ServeOwners(_)
            | Self::ConfigureNames { .. } => (None, None),
            Self::RestoreRules
            | Self::RemoveRules(_)
            | Self::RestartConnections(_)
            | Self::DeleteProxyFiles { .. }
            | Self::KillProxy(_)
            | Self::Warn(_)
            | Self::Ready { .. } => return None,
        };
        Some((discriminant(self), namespace, server))
    }

    /// Describes a failure as a fault of the whole machine; `None` if it is reported in another way, or harmless.
    pub(super) fn fault(&self, error: &str) -> Option<String> {
        let what = match self {
            Self::WriteRules(..) => "cannot write the rules".to_owned(),
            Self::SaveRules(_) => "cannot save the rules".to_owned(),
            Self::RemoveRules(_) => "cannot remove the rules".to_owned(),
            Self::WriteUnavailable(..) => "cannot write the rules for closed ports".to_owned(),
            Self::Serve(_, Server::Names) => "cannot answer for names".to_owned(),
            Self::Serve(_, Server::Resolver) => "cannot lead a proxy's queries to the resolver".to_owned(),
            Self::Serve(_, Server::Agent(port)) => format!("cannot lead port {port} to the agent"),
            Self::WriteGate(_) => "cannot hold new containers".to_owned(),
            Self::CreateProxyDir(_) => return Some(error.to_owned()),
            Self::Save(_)
            | Self::RestoreRules
            | Self::Serve(_, Server::NameRetries)
            | Self::RestartConnections(_)
            | Self::WriteOwnedGate(_)
            | Self::DeleteProxyFiles { .. }
            | Self::KillProxy(_)
            | Self::RunProxies(_)
            | Self::Register(_)
            | Self::CorrectClosedPorts(_)
            | Self::AskAboutUdp(_)
            | Self::WatchConnections(_)
            | Self::Report(_)
            | Self::SaveListeners(_)
            | Self::Probe(_)
            | Self::ServeOwners(_)
            | Self::ConfigureNames { .. }
            | Self::Warn(_)
            | Self::Ready { .. } => return None,
        };
        Some(format!("{what}: {error}"))
    }
}

/// The effects that are in force, and those that were tried in this round. A failed one is due again in the next round.
#[derive(Default)]
pub(super) struct Ledger {
    in_force: HashMap<Slot, (Effect, Outcome)>,
    tried: Vec<(Effect, Outcome)>,
}

impl Ledger {
    pub(super) fn begin_round(&mut self) {
        self.tried.clear();
    }

    pub(super) fn record(&mut self, effect: Effect, outcome: Outcome) {
        match effect.slot() {
            Some(slot) if outcome.error().is_none() => drop(self.in_force.insert(slot, (effect, outcome))),
            Some(_) | None => self.tried.push((effect, outcome)),
        }
    }

    /// `None` if the effect is due.
    pub(super) fn outcome(&self, effect: &Effect) -> Option<&Outcome> {
        let in_force = effect.slot().and_then(|slot| self.in_force.get(&slot));
        in_force.into_iter().chain(&self.tried).find(|(known, _)| known == effect).map(|(_, outcome)| outcome)
    }

    pub(super) fn has_succeeded(&self, effect: &Effect) -> bool {
        self.outcome(effect).is_some_and(|outcome| outcome.error().is_none())
    }

    /// Notes that another program has undone the matching effects.
    pub(super) fn forget(&mut self, is_undone: impl Fn(&Effect) -> bool) {
        self.in_force.retain(|_, (effect, _)| !is_undone(effect));
    }

    pub(super) fn forget_namespace(&mut self, id: NamespaceId) {
        self.in_force.retain(|(_, namespace, _), _| *namespace != Some(id));
    }

    /// The failures of this round.
    pub(super) fn failures(&self) -> impl Iterator<Item = (&Effect, &str)> {
        self.tried.iter().filter_map(|(effect, outcome)| Some((effect, outcome.error()?)))
    }

    pub(super) fn faults(&self) -> impl Iterator<Item = String> {
        self.failures().filter_map(|(effect, error)| effect.fault(error))
    }
}
