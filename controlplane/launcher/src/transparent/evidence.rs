//! Tests with probes whether the services of this machine are protected right now. The unit, the status and `enable` all
//! use it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use weft_client::failure::Failure;
use weft_model::registration::transparent::MachineFault;
use weft_probe::{ATTEMPTS, Entry, Exposure, Observation};

use super::registered::Sidecar;
use super::stranger::Stranger;
use super::{State, bound_sources, preflight};

/// What the probes have shown about one sidecar and its application.
#[derive(Debug, Default)]
pub struct Evidence {
    pub observations: Vec<Observation>,
    /// `None`: the proxy listens, and no probe has got around it.
    pub loss: Option<Loss>,
}

/// Why a service does not count as protected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    #[error("open: a connection to {0} bypasses its proxy; look for other rules in `nft list ruleset`")]
    Bypassed(SocketAddr),
    #[error("closed: its proxy does not listen")]
    ProxyDown,
    #[error("not known: a connection to {0} is accepted, but the socket table does not show by whom")]
    Unseen(SocketAddr),
    #[error("not known: {0}")]
    Unprobed(String),
    #[error("open: its connections bypass the firewall's rule `{rule}`")]
    FirewallBypassed { rule: String, is_switch_safe: bool },
    #[error(
        "it calls {to} from {from}, which Envoy does not keep: set proxy = \"weft\", or add that host to excluded_networks"
    )]
    SourceLost { from: IpAddr, to: SocketAddr },
}

impl Loss {
    pub(super) const fn fault(&self) -> MachineFault {
        match self {
            Self::Bypassed(_) => MachineFault::Bypassed,
            Self::ProxyDown => MachineFault::ProxyDown,
            Self::Unseen(_) | Self::Unprobed(_) => MachineFault::Unverified,
            Self::FirewallBypassed { .. } => MachineFault::FirewallBypassed,
            Self::SourceLost { .. } => MachineFault::SourceLost,
        }
    }

    /// Whether it usually stays until somebody changes the machine.
    pub(super) const fn is_lasting(&self) -> bool {
        matches!(self, Self::FirewallBypassed { .. } | Self::SourceLost { .. })
    }
}

/// Keeps a `Stranger` for each network namespace, so that links do not come and go with each round.
#[derive(Default)]
pub struct Examiner {
    strangers: BTreeMap<Option<PathBuf>, Stranger>,
}

impl Examiner {
    /// Probes each port of each sidecar's application at each address, and returns the evidence by the sidecar's ID. Blocks
    /// for about a second if a firewall drops probes.
    pub fn examine(&mut self, state: &State) -> BTreeMap<String, Evidence> {
        let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
        for sidecar in &state.registered.sidecars {
            by_namespace.entry(state.netns(sidecar).map(Path::to_owned)).or_default().push(sidecar);
        }

        let mut previous = std::mem::take(&mut self.strangers);
        let mut evidence = BTreeMap::<String, Evidence>::new();
        for (netns, sidecars) in by_namespace {
            let kept = previous.remove(&netns).filter(Stranger::is_current);
            let stranger = kept.map_or_else(|| Stranger::beside(netns.as_deref()), Ok);
            match stranger.and_then(|stranger| Ok((examine_namespace(&stranger, &sidecars)?, stranger))) {
                Ok((found, stranger)) => {
                    evidence.extend(found);
                    self.strangers.insert(netns, stranger);
                }
                Err(failure) => {
                    for sidecar in sidecars {
                        let loss = Some(Loss::Unprobed(failure.to_string().replace('\n', " ")));
                        evidence.insert(sidecar.id.clone(), Evidence { loss, ..Evidence::default() });
                    }
                }
            }
        }

        let of_sources = bound_sources::losses(state, &state.registered.sidecars);
        for (id, loss) in preflight::redirected::losses(state).into_iter().chain(of_sources) {
            evidence.entry(id).or_default().loss.get_or_insert(loss);
        }
        evidence
    }
}

fn examine_namespace(stranger: &Stranger, sidecars: &[&Sidecar]) -> Result<BTreeMap<String, Evidence>, Failure> {
    let place = stranger.survey(&[])?;
    stranger.connect(place.addresses.iter().any(IpAddr::is_ipv6))?;

    let ports = || sidecars.iter().flat_map(|sidecar| &sidecar.ports);
    let sidecar_ports = ports().map(|(_, public)| *public).collect();
    let mut entries = Vec::new();
    for (&application_port, &control_port) in ports() {
        let at =
            |ip: &IpAddr| Entry { address: SocketAddr::new(*ip, application_port), application_port, control_port };
        entries.extend(place.addresses.iter().map(at));
    }
    let mut all = Vec::new();
    for batch in entries.chunks(Entry::BATCH) {
        all.extend(observe(stranger, batch, &sidecar_ports)?);
    }

    let mut evidence = BTreeMap::new();
    for sidecar in sidecars {
        let is_own =
            |seen: &&Observation| sidecar.ports.get(&seen.entry.application_port) == Some(&seen.entry.control_port);
        let observations: Vec<_> = all.iter().filter(is_own).copied().collect();
        let is_down = sidecar.listeners().any(|port| place.listening_on(port).next().is_none());
        let loss = loss(&observations).or(is_down.then_some(Loss::ProxyDown));
        evidence.insert(sidecar.id.clone(), Evidence { observations, loss });
    }
    Ok(evidence)
}

fn observe(stranger: &Stranger, entries: &[Entry], sidecar_ports: &BTreeSet<u16>) -> Result<Vec<Observation>, Failure> {
    let mut observations: Vec<Observation> = Vec::new();
    for _ in 0..ATTEMPTS {
        let probes = stranger.probe(&Entry::targets(entries))?;
        let survey = stranger.survey(&probes)?;
        observations = entries.iter().map(|entry| entry.judge(&probes, &survey, sidecar_ports)).collect();
        if !observations.iter().any(|seen| seen.exposure.is_doubtful()) {
            break;
        }
    }
    Ok(observations)
}

fn loss(observations: &[Observation]) -> Option<Loss> {
    let worst = observations.iter().max_by_key(|seen| seen.exposure)?;
    match worst.exposure {
        Exposure::Open(_) | Exposure::Elsewhere => Some(Loss::Bypassed(worst.entry.address)),
        Exposure::Unseen => Some(Loss::Unseen(worst.entry.address)),
        // Nothing is between the stranger and the machine, so the machine itself has stopped a probe that has not arrived.
        Exposure::Unreached | Exposure::NoApplication | Exposure::Blocked | Exposure::Sidecar => None,
    }
}
