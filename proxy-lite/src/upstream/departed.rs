//! Remembers the sick endpoints that have left a cluster, so that the proxy's reports name them for a little longer.
//!
//! An instance that crashes loses some attempts, and leaves the cluster when its health check fails. The status lets a
//! failed check settle unless it has harmed calls, and only these reports show that it has.

use std::net::SocketAddr;
use std::time::Duration;

use weft_resilience::report::SickInstance;

/// As long as the status lets a failed health check settle.
const MEMORY: Duration = Duration::from_secs(15);

/// The last entry of each such endpoint, with the time at which it left.
#[derive(Debug, Default)]
pub(super) struct Departed(Vec<(SickInstance, Duration)>);

impl Departed {
    /// Notes a change of the endpoints. `sick` is the report from before the change.
    pub(super) fn note(&mut self, sick: Vec<SickInstance>, is_endpoint: impl Fn(SocketAddr) -> bool, now: Duration) {
        self.0.extend(sick.into_iter().filter(|entry| entry.lost > 0).map(|entry| (entry, now)));

        let has_left = |entry: &SickInstance| entry.address.is_some_and(|address| !is_endpoint(address));
        self.0.retain(|(entry, left_at)| now < *left_at + MEMORY && has_left(entry));
    }

    pub(super) fn report(&self, cluster: &str, now: Duration) -> impl Iterator<Item = SickInstance> {
        let recent = self.0.iter().filter(move |(_, left_at)| now < *left_at + MEMORY);
        recent.map(move |(entry, left_at)| SickInstance {
            cluster: cluster.to_owned(),
            seconds: entry.seconds + now.saturating_sub(*left_at).as_secs(),
            ..*entry
        })
    }
}

#[cfg(test)]
mod tests {
    use weft_resilience::health::Symptom;
    use weft_resilience::report::Remedy;

    use super::*;

    fn entry(port: Option<u16>, seconds: u64, lost: u32) -> SickInstance {
        let address = port.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let cluster = "api".to_owned();
        SickInstance { cluster, address, symptom: Symptom::Unreachable, remedy: Remedy::Ejected, seconds, lost }
    }

    fn reported(departed: &Departed, second: u64) -> Vec<SickInstance> {
        departed.report("api", Duration::from_secs(second)).collect()
    }

    #[test]
    fn only_an_endpoint_that_has_lost_attempts_and_left_is_reported_for_15_seconds() {
        let mut departed = Departed::default();
        let sick = vec![entry(None, 4, 9), entry(Some(1), 4, 3), entry(Some(2), 4, 3), entry(Some(3), 4, 0)];
        departed.note(sick, |address| address.port() == 2, Duration::from_secs(100));

        assert_eq!(reported(&departed, 114), [entry(Some(1), 18, 3)]);
        assert_eq!(reported(&departed, 115), []);
    }

    #[test]
    fn an_endpoint_that_returns_is_forgotten() {
        let mut departed = Departed::default();
        departed.note(vec![entry(Some(1), 4, 3)], |_| false, Duration::from_secs(100));
        departed.note(Vec::new(), |_| true, Duration::from_secs(101));

        assert_eq!(reported(&departed, 101), []);
    }
}
