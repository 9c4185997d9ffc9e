//! Decides from probes and a survey whether an application can be reached without its sidecar. No IO.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use crate::{Answer, Probe, Survey};

/// How often probes are sent while a result [is doubtful](Exposure::is_doubtful).
pub const ATTEMPTS: usize = 3;

/// An address and a port at which callers might reach an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub address: SocketAddr,
    /// The port on which the application listens. It differs from that of `address` if it is published.
    pub application_port: u16,
    /// The sidecar's own port. A control probe to it shows that probes arrive, and that they can be seen.
    pub control_port: u16,
}

/// What has happened to a connection without a certificate. Of several results for one entry, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exposure {
    /// Not even the control probe has arrived.
    Unreached,
    /// It was not accepted, but the application does not run.
    NoApplication,
    /// It was not accepted.
    Blocked,
    /// A sidecar has taken it.
    Sidecar,
    /// It was accepted, and the survey cannot tell by whom.
    Unseen,
    /// Something outside the sidecar's network namespace has accepted it.
    Elsewhere,
    /// A program other than a sidecar has accepted it, at this address.
    Open(SocketAddr),
}

/// The result for one entry from one vantage point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observation {
    pub entry: Entry,
    pub answer: Answer,
    /// The answer at the sidecar's own port.
    pub control_answer: Answer,
    pub exposure: Exposure,
    /// The prober's address as the instance sees it.
    pub source: Option<IpAddr>,
    /// Whether the application listens at the entry's address.
    pub is_listening: bool,
}

impl Exposure {
    /// Whether the result rests on a missing trace, which a slow or busy machine can lose.
    #[must_use]
    pub const fn is_doubtful(self) -> bool {
        matches!(self, Self::Unseen | Self::Elsewhere)
    }
}

impl Entry {
    /// The most entries whose probes are sent together.
    pub const BATCH: usize = 32;

    #[must_use]
    pub const fn control(&self) -> SocketAddr {
        SocketAddr::new(self.address.ip(), self.control_port)
    }

    /// The addresses to probe for some entries.
    #[must_use]
    pub fn targets(entries: &[Self]) -> Vec<SocketAddr> {
        let distinct: BTreeSet<_> = entries.iter().flat_map(|entry| [entry.address, entry.control()]).collect();
        distinct.into_iter().collect()
    }

    /// Judges this entry by the survey that has followed the probes. `sidecar_ports` are the namespace's public listeners.
    #[must_use]
    pub fn judge(self, probes: &[Probe], survey: &Survey, sidecar_ports: &BTreeSet<u16>) -> Observation {
        let probe_to = |to: SocketAddr| probes.iter().find(|probe| probe.to == to);
        let probe = probe_to(self.address);
        let answer = probe.map_or(Answer::Own, |probe| probe.answer);
        let arrival = probe.and_then(|probe| survey.arrival(probe));
        let control = probe_to(self.control()).and_then(|probe| survey.arrival(probe));
        let has_trace = probe.is_some_and(|probe| probe.trace.is_some());
        let is_running = survey.listening_on(self.application_port).next().is_some();
        let is_listening = survey.listens_at(SocketAddr::new(self.address.ip(), self.application_port));

        let exposure = match (arrival, answer) {
            (Some(arrival), _) if sidecar_ports.contains(&arrival.at.port()) => Exposure::Sidecar,
            (Some(arrival), _) => Exposure::Open(arrival.at),
            (None, Answer::Accepted) if has_trace && control.is_some() => Exposure::Elsewhere,
            (None, Answer::Accepted) => Exposure::Unseen,
            (None, _) if !is_running => Exposure::NoApplication,
            (None, Answer::Refused) if !is_listening => Exposure::Blocked,
            (None, Answer::Refused | Answer::Silent | Answer::Unreachable) if control.is_some() => Exposure::Blocked,
            (None, Answer::Refused | Answer::Silent | Answer::Unreachable | Answer::Own) => Exposure::Unreached,
        };
        let source = arrival.or(control).map(|arrival| arrival.from.ip());
        let control_answer = probe_to(self.control()).map_or(Answer::Own, |probe| probe.answer);
        Observation { entry: self, answer, control_answer, exposure, source, is_listening }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Arrival;

    #[test]
    fn only_evidence_makes_an_entry_closed_or_open() {
        use Answer::{Accepted, Own, Refused, Silent};
        let inside = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let outside = |port| SocketAddr::from(([10, 0, 0, 2], port));
        let entry = Entry { address: inside(80), application_port: 80, control_port: 21000 };

        // The answer, the port at which the probe arrives, whether the control probe arrives, and the listener.
        for (answer, arrives_at, has_control, listener, expected) in [
            (Accepted, Some(21000), false, "0.0.0.0:80", Exposure::Sidecar),
            (Accepted, Some(80), false, "0.0.0.0:80", Exposure::Open(inside(80))),
            (Accepted, Some(81), true, "127.0.0.1:80", Exposure::Open(inside(81))),
            (Accepted, None, true, "127.0.0.1:80", Exposure::Elsewhere),
            (Accepted, None, false, "0.0.0.0:80", Exposure::Unseen),
            (Silent, None, true, "0.0.0.0:80", Exposure::Blocked),
            (Silent, None, false, "127.0.0.1:80", Exposure::Unreached),
            (Refused, None, false, "[::]:80", Exposure::Unreached),
            (Refused, None, false, "127.0.0.1:80", Exposure::Blocked),
            (Refused, None, true, "0.0.0.0:99", Exposure::NoApplication),
            (Own, None, false, "0.0.0.0:80", Exposure::Unreached),
        ] {
            let probes = [
                Probe { to: entry.address, answer, trace: (answer == Accepted).then(|| outside(1)) },
                Probe { to: entry.control(), answer: Accepted, trace: Some(outside(2)) },
            ];
            let mut survey = Survey { listeners: vec![listener.parse().unwrap()], ..Survey::default() };
            survey.arrivals.extend(arrives_at.map(|port| Arrival { from: outside(1), at: inside(port) }));
            survey.arrivals.extend(has_control.then(|| Arrival { from: outside(2), at: entry.control() }));
            assert_eq!(entry.judge(&probes, &survey, &[21000].into()).exposure, expected, "{answer:?} {survey:?}");
        }
    }
}
